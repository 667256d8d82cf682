package browser

import (
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/test/internal/harness"
	"github.com/parley-chat/parley/test/internal/webclient"
)

// maxFirstVisit is how many bytes a browser may receive until a new user can chat, headers included.
//
// The count varies by a few kilobytes. Each answer has some 375 bytes of headers, and timers start some of the calls,
// such as the one that marks messages as read. The slower the machine is, the more of those are counted.
const maxFirstVisit = 120_000

// TestTraffic counts what crosses the line: on the first visit, on the next one, and while the tab is idle. With
// -long, the tab is idle for a minute.
func TestTraffic(t *testing.T) {
	t.Parallel()
	browser, c := webclient.StartBrowser(t), harness.StartCluster(t, 1)
	node := c.Nodes()[0].Client
	address, received := countingProxy(t, node)
	p := open(t, browser, address)
	p.Do(chromedp.EmulateViewport(1440, 940))
	p.Enter("Mara")
	p.TypeLine("hello")
	p.wantMessages("hello")
	p.until(`navigator.serviceWorker.ready`) // it has filled its cache
	first := received.Swap(0)
	t.Logf("first visit: %d bytes", first)
	if first > maxFirstVisit {
		t.Errorf("a first visit loads %d bytes; limit %d", first, maxFirstVisit)
	}

	harness.MustDo(t, harness.NewClient(t, node).Session(), parley.Send{To: "Mara", Body: "unread"})
	p.Do(chromedp.Reload())
	p.wantMessages("hello")
	if next := received.Load(); next > first/4 {
		t.Errorf("the next visit loads %d bytes", next)
	}

	// The clock must run here, because the test is about what does not happen. A tab reports what it has read
	// within three seconds, and earlier versions polled every four.
	const settle = 5 * time.Second
	idle := 9 * time.Second
	if *harness.Long {
		idle = time.Minute
	}
	harness.EventuallyWithin(t, 5*idle, func() error { // a busy machine can delay a keep-alive, which causes a request
		time.Sleep(settle)
		p.Do(script(`performance.clearResourceTimings()`))
		time.Sleep(idle)
		requests := p.text(`performance.getEntriesByType('resource').map(({ name }) => name).join(' ')`)
		if requests != "" {
			return fmt.Errorf("an idle tab has requested %s", requests)
		}
		return nil
	})
	t.Logf("no request for %v", idle)
}

// countingProxy forwards connections to target, and counts the bytes that come back.
func countingProxy(t *testing.T, target string) (address string, received *atomic.Int64) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	received = new(atomic.Int64)
	forward := func(browser net.Conn) {
		defer browser.Close()
		node, err := net.Dial("tcp", target)
		if err != nil {
			return
		}
		go func() {
			defer node.Close()
			io.Copy(node, browser)
		}()
		io.Copy(countingWriter{browser, received}, node)
	}
	go func() {
		for {
			browser, err := ln.Accept()
			if err != nil {
				return
			}
			go forward(browser)
		}
	}()
	return ln.Addr().String(), received
}

type countingWriter struct {
	io.Writer
	n *atomic.Int64
}

func (w countingWriter) Write(b []byte) (int, error) {
	w.n.Add(int64(len(b)))
	return w.Writer.Write(b)
}
