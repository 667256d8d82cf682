package transcript

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/parley-chat/parley"
)

const maxSearch = 1 << 10 // bytes

// term matches a word or a quoted phrase, with an optional filter prefix. It also accepts typographic
// quotes and Unicode spaces, which some keyboards produce.
var term = regexp.MustCompile(`(?:(from|in|since|until):)?(?:["“„]([^"“”]+)["“”]?|([^\s\pZ]+))`)

// ParseSearch reads what people type to search, such as `db-2 "no route" from:ann in:#ops since:monday`.
// The times are those of [ParsePeriod].
func ParseSearch(text string, now time.Time) (q parley.Search, err error) {
	switch {
	case strings.TrimSpace(text) == "":
		return q, errors.New("the search is empty: give a word, or a filter such as from:ann")
	case len(text) > maxSearch:
		return q, fmt.Errorf("the search has %d bytes: limit %d", len(text), maxSearch)
	}
	filters := make(map[string]string)
	for _, m := range term.FindAllStringSubmatch(text, -1) {
		switch filter, value := m[1], m[2]+m[3]; {
		case filter == "":
			q.Words = append(q.Words, value)
		case filters[filter] != "":
			return q, fmt.Errorf("the search has %s: twice: leave one out", filter)
		default:
			filters[filter] = strings.TrimPrefix(value, "@")
		}
	}
	p, err := ParsePeriod(filters["since"], filters["until"], now)
	if err != nil {
		return q, errors.New(strings.NewReplacer("--since", "since", "--until", "until", "'", `"`).Replace(err.Error()))
	}
	q.From, q.In, q.Since, q.Until = filters["from"], filters["in"], p.Since, p.Until
	return q, nil
}
