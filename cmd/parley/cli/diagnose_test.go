package cli

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

// lonelyNode is a connection to a node that reports the status only after it has waited for its silent peers.
type lonelyNode struct{ parley.Service }

func (lonelyNode) LastError() error        { return nil }
func (lonelyNode) Node() (id, addr string) { return "n1", "127.0.0.1:3000" }

func (lonelyNode) Get(ctx context.Context, _ parley.Query) (parley.Result, error) {
	select {
	case <-time.After(2 * time.Second): // on the fake clock
		return parley.Result{Nodes: []parley.Node{{ID: "n1", Reachable: true}, {ID: "n2"}, {ID: "n3"}}}, nil
	case <-ctx.Done():
		return parley.Result{}, ctx.Err()
	}
}

func TestDiagnoseDoesNotBlameTheSurvivor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const want = "1 of 3 nodes can be reached"
		if err := new(Remote).Diagnose(t.Context(), lonelyNode{}); !strings.Contains(err.Error(), want) {
			t.Errorf("the diagnosis is %q, want %q", err, want)
		}
	})
}
