package transport_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/client/parleytest"
	"github.com/parley-chat/parley/transport"
)

func TestBlockedWatchDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := parleytest.NewFake()
		defer fake.Close()
		do := func(c parley.Command) {
			if r, err := parley.Do(t.Context(), fake, parley.Request{Command: c}); err != nil || r.Code != parley.CodeOK {
				t.Fatal(r, err)
			}
		}
		do(parley.CreateUser{Name: "ann"})
		var watches transport.Watches
		var shown atomic.Int32
		const all = 16
		for range all {
			watches.Subscribe(t.Context(), fake, "ann", 0, func(_ parley.Message, err error) bool {
				if err == nil {
					shown.Add(1)
				}
				<-t.Context().Done()
				return false
			}, nil)
		}
		synctest.Wait()
		do(parley.Send{To: "ann", Body: "!"})
		synctest.Wait()
		if shown.Load() != all {
			t.Errorf("%d of %d watches have the message", shown.Load(), all)
		}
	})
}

// The resync of an interrupted watch from the start comes after the next watch has begun, so a reader
// that now reads the state gets each later change.
func TestNoEventIsLostAfterResync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := parleytest.NewFake()
		defer fake.Close()
		do := func(c parley.Command) {
			if r, err := parley.Do(t.Context(), fake, parley.Request{Command: c}); err != nil || r.Code != parley.CodeOK {
				t.Fatal(r, err)
			}
		}
		do(parley.CreateUser{Name: "ann"})
		time.AfterFunc(time.Second, func() { fake.EndWatches(parley.Errorf(parley.CodeInterrupted, "leadership lost")) })
		var got []parley.EventKind
		for m, err := range transport.Watch(parley.WithEvents(t.Context()), fake, "ann", 0) {
			if err != nil || m.Event == nil {
				break
			}
			got = append(got, m.Event.Kind)
			if m.Event.Kind == parley.EventResync {
				do(parley.SetProfile{User: "ann", Item: "muted:#ops", Value: "yes"})
				do(parley.Send{To: "ann", Body: "end"})
			}
		}
		if want := []parley.EventKind{parley.EventResync, parley.EventProfile}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

// Members of a room share the encoding of a message, and nobody gets that of another message or variant.
func TestEncodings(t *testing.T) {
	var e transport.Encodings
	encoded := 0
	get := func(m parley.Message, variant uint64) {
		want := fmt.Sprint(m, variant)
		if got := e.Get(&m, variant, func() []byte { encoded++; return []byte(want) }); string(got) != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	said := parley.Message{ID: 1 << 16, To: "#a", Body: "secret"}
	for range 100 {
		get(said, 0)
		get(said, 1<<21)
	}
	if encoded != 2 {
		t.Errorf("two forms were encoded %d times", encoded)
	}
	get(parley.Message{ID: said.ID, To: said.To}, 0) // redacted
	for variant := range uint64(200) {
		get(said, variant)
	}
}
