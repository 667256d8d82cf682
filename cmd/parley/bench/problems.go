package bench

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/parley-chat/parley/api/parley"
)

// problems keeps the first error of each kind and counts the others.
type problems struct {
	mu  sync.Mutex
	all []problem
}

type problem struct {
	kind, first string
	count       int
}

// add records an error of an operation such as "send".
func (p *problems) add(operation string, err error) {
	kind := operation
	var e *parley.Error
	if errors.As(err, &e) {
		kind += " " + e.Code.String()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.IndexFunc(p.all, func(x problem) bool { return x.kind == kind })
	if i < 0 {
		i = len(p.all)
		p.all = append(p.all, problem{kind: kind, first: fmt.Sprintf("%s: %v", operation, err)})
	}
	p.all[i].count++
}

func (p *problems) list() (texts []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, x := range p.all {
		if x.count > 1 {
			x.first += fmt.Sprintf(" (%d times)", x.count)
		}
		texts = append(texts, x.first)
	}
	return texts
}
