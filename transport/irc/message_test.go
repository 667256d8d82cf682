package irc

import (
	"strings"
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

// A bot must learn without reading English whether to send a message again.
func TestRefusedMessageNamesItsCause(t *testing.T) {
	diskFull := parley.Result{Code: parley.CodeMailboxFull, Reason: parley.ReasonDiskFull}
	for _, c := range []struct {
		to          string
		result      parley.Result
		err         error
		fail, plain string // with and without standard-replies
	}{
		{"bob", diskFull, nil, "FAIL PRIVMSG DISK_FULL bob", rplTryAgain},
		{"#ops", diskFull, nil, "FAIL PRIVMSG DISK_FULL #ops", errCannotSendToChan},
		{"#ops", parley.Result{Code: parley.CodePermissionDenied}, nil, errCannotSendToChan, errCannotSendToChan},
		{"bob", parley.Result{}, parley.Errorf(parley.CodeInterrupted, "lost"), "FAIL PRIVMSG UNKNOWN_OUTCOME bob", rplTryAgain},
	} {
		client := &conn{g: &Gateway{}}
		for _, want := range []string{c.plain, c.fail} {
			reply := client.sendRefusal("PRIVMSG", c.to, c.result, c.err)
			if got := reply.command + " " + strings.Join(reply.params, " "); !strings.HasPrefix(got, want+" ") {
				t.Errorf("got %q, want %s", got, want)
			}
			client.caps.Store(uint32(capStandardReplies))
		}
	}
}
