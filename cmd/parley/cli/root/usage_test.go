package root

import (
	"bytes"
	"strings"
	"testing"

	"github.com/parley-chat/parley/cmd/parley/cli"
)

func TestBenchUsage(t *testing.T) {
	for _, args := range [][]string{
		{"--mode", "fast"},
		{"--mode", ""},
		{"--senders", "0"},
		{"--senders", "70000"},
		{"--window", "0"},
		{"--window", "4097"},
		{"--size", "0"},
		{"--size", "-1"},
		{"--size", "1TiB"},
		{"--mode", "e2e", "--size", "15"},
		{"--mode", "e2e", "--users", "70000"},
		{"--users", "0"},
		{"--duration", "0s"},
		{"--warmup", "-1s"},
		{"--rate", "-1"},
		{"--rate", "NaN"},
		{"--rate", "1e-9"},
		{"--page", "-1", "--mode", "list"},
		{"--pattern", "x"},
		{"--page", "10"},
		{"--reader-servers", "127.0.0.1:1"},
		{"--mode", "e2e", "--reader-servers", "a:b:c"},
		{"--mode", "idle", "--rate", "10"},
		{"--mode", "idle", "--window", "10"},
		{"--mode", "list", "--size", "10"},
		{"--servers", "a:b:c"},
		{"--timeout", "0s"},
		{"--ca", "missing.pem"},
		{"now"},
	} {
		var out, errOut bytes.Buffer
		full := append([]string{"bench"}, args...)
		if err := run(t.Context(), full, strings.NewReader(""), &out, &errOut); cli.ExitCode(err) != cli.ExitUsage || out.Len() > 0 {
			t.Errorf("bench %s: error %v, exit status %d", strings.Join(args, " "), err, cli.ExitCode(err))
		}
	}
}

func TestChaosUsage(t *testing.T) {
	for _, args := range [][]string{
		{"--duration", "0s"},
		{"--kill-every", "-1s"},
		{"--down", "0s"},
		{"--senders", "0"},
		{"--rate", "-1"},
		{"--nodes", "2"},
		{"--servers", "127.0.0.1:1"},
		{"--kill-cmd", "true"},
		{"--repair-cmd", "true"},
		{"--nodes", "many"},
		{"--fault", "fire"},
		{"--fault", "kill,transfer"},
		{"--fault", "cut"},
		{"--fault", ""},
		{"--kills", "-1"},
		{"--frozen", "0s"},
		{"--burners", "-1"},
		{"--burners", "1001"},
		{"now"},
	} {
		var out, errOut bytes.Buffer
		if err := run(t.Context(), append([]string{"chaos"}, args...), nil, &out, &errOut); cli.ExitCode(err) != cli.ExitUsage {
			t.Errorf("chaos %s: error %v, exit status %d", strings.Join(args, " "), err, cli.ExitCode(err))
		}
	}
}
