package classic

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// TestSteadyReader: a client that reads slowly but steadily stays connected, however long it takes. It is
// disconnected when it stops reading.
func TestSteadyReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, client := net.Pipe()
		failed := make(chan error, 1)
		o := &outbox{nc: server, timeout: time.Second, limit: 32 << 10, failed: func(err error) { failed <- err }}
		if err := o.add(t.Context(), make([]byte, 32<<10), nil); err != nil {
			t.Fatal(err)
		}
		client.SetReadDeadline(time.Now().Add(time.Hour))
		for i := range 100 {
			time.Sleep(700 * time.Millisecond) // a frame takes longer than the timeout
			if _, err := io.ReadFull(client, make([]byte, 300)); err != nil {
				t.Fatalf("read %d: %v", i, err)
			}
		}
		if err := <-failed; !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("got %v, want a timeout", err)
		}
	})
}
