package framed

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/wire/mux"
)

// A hello waits for an election, and no longer than its client does.
func TestWaitLeader(t *testing.T) {
	nobody, self, other := parley.Leader{}, parley.Leader{ID: "n1", Self: true}, parley.Leader{ID: "n2", Client: "b:3000"}
	for _, tt := range []struct {
		name       string
		now, later parley.Leader
		after      time.Duration // when later becomes the leader
		want       parley.Leader
		from, to   time.Duration // bounds for how long the hello waits
	}{
		{"leads", self, nobody, time.Hour, self, 0, 0},
		{"another leads", other, nobody, time.Hour, other, 0, 0},
		{"elected", nobody, self, 30 * time.Millisecond, self, 30 * time.Millisecond, 30 * time.Millisecond},
		{"another is elected", nobody, other, 30 * time.Millisecond, other, 30 * time.Millisecond, 30*time.Millisecond + jitter},
		{"nobody is elected", nobody, self, time.Hour, nobody, electionTime, electionTime},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, changed := time.Now(), make(chan struct{})
				timer := time.AfterFunc(tt.after, func() { close(changed) })
				defer timer.Stop()
				g := &Gateway{cfg: mux.ServerConfig{Leadership: func() (parley.Leader, <-chan struct{}) {
					if time.Since(began) >= tt.after {
						return tt.later, nil
					}
					return tt.now, changed
				}}}
				got := g.waitLeader()
				if took := time.Since(began); got != tt.want || took < tt.from || took > tt.to {
					t.Errorf("%+v after %v, want %+v after %v to %v", got, took, tt.want, tt.from, tt.to)
				}
			})
		})
	}
}
