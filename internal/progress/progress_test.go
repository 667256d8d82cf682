package progress

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeoutCountsFromTheLastReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		outer, cancel := WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		observed := 0
		inner := WithObserver(context.WithoutCancel(outer), func() { observed++ })
		for range 100 {
			time.Sleep(9 * time.Second)
			Report(inner)
		}
		last := time.Now()
		<-outer.Done()
		if silence := time.Since(last); silence != 10*time.Second || observed != 100 {
			t.Errorf("canceled after %v of silence and %d reports: %v", silence, observed, context.Cause(outer))
		}
	})
}

func TestReaderNeedsAMinimumRate(t *testing.T) {
	for name, tc := range map[string]struct {
		bytesPerSecond int
		want           error
	}{
		"slow":    {Step / 8, nil},
		"trickle": {Step / 12, os.ErrDeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, server := net.Pipe()
				sent := make(chan struct{})
				go func() {
					defer close(sent)
					defer client.Close()
					for range 100 {
						time.Sleep(time.Second)
						client.Write(make([]byte, tc.bytesPerSecond)) // the server may have given up
					}
				}()
				_, err := io.Copy(io.Discard, NewReader(server, server.SetReadDeadline, 10*time.Second))
				if !errors.Is(err, tc.want) {
					t.Errorf("got %v, want %v", err, tc.want)
				}
				server.Close()
				<-sent
			})
		})
	}
}
