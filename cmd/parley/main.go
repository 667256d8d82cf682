// Command parley runs and uses a Parley chat cluster. `parley dev` runs a cluster on this
// machine, `parley serve` runs one node, and `parley chat` is a client.
//
// The commands are implemented below cmd/parley/cli.
package main

import (
	"os"

	"github.com/parley-chat/parley/cmd/parley/cli/root"
)

func main() { os.Exit(root.Main()) }
