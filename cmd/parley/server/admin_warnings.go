package server

import (
	"context"
	"fmt"
	"slices"
	"sync"
)

// maxWarnings is how many warnings the answer to an action has. It only counts the others.
const maxWarnings = 50

// actionWarnings collects the warnings of the commands that one action runs, so that no handler has to
// pass them on. It is safe for concurrent use.
type actionWarnings struct {
	mu      sync.Mutex
	texts   []string
	omitted int
}

type warningsKey struct{}

// collectWarnings returns a context in which noteWarning adds to the returned warnings.
func collectWarnings(ctx context.Context) (context.Context, *actionWarnings) {
	w := new(actionWarnings)
	return context.WithValue(ctx, warningsKey{}, w), w
}

// noteWarning adds a warning to the answer of the action that ctx belongs to. It ignores an empty text.
func noteWarning(ctx context.Context, text string) {
	w, inAction := ctx.Value(warningsKey{}).(*actionWarnings)
	if !inAction || text == "" {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case slices.Contains(w.texts, text):
	case len(w.texts) < maxWarnings:
		w.texts = append(w.texts, text)
	default:
		w.omitted++
	}
}

func (w *actionWarnings) list() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	texts := slices.Clone(w.texts)
	if w.omitted > 0 {
		texts = append(texts, fmt.Sprintf("warnings that are not shown: %d", w.omitted))
	}
	return texts
}
