package transcript

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/parley-chat/parley/api/parley"
	"github.com/parley-chat/parley/internal/fold"
)

const maxSearch = 1 << 10 // bytes

// term matches a phrase or a word, with an optional filter before it, in a text whose quotes and
// spaces are those of ASCII. Its groups are the filter, a phrase in double quotes, one in single
// quotes, and a word. A single quote ends a phrase only at the end of a word, so "can't" does not.
var term = regexp.MustCompile(`(?i)((?:from|in|since|until): *|(?:after|before):)?(?:"([^"]+)"?|'([^ ].*?)'(?: |$)|([^ ]+))`)

// ParseSearch reads what people type to search, such as `db-2 "no route" from:ann in:#ops since:monday`.
// The times are those of [ParsePeriod]. As in other chats, after: stands for since:, and before: for
// until: without the day that it names. The web client finds the same words, to highlight them.
func ParseSearch(text string, now time.Time) (q parley.Search, err error) {
	if len(text) > maxSearch {
		return q, fmt.Errorf("the search has %d bytes: limit %d", len(text), maxSearch)
	}
	filters := make(map[string]string)
	for _, m := range term.FindAllStringSubmatch(strings.Map(fold.Punctuation, text), -1) {
		filter := strings.ToLower(strings.TrimRight(m[1], ": "))
		phrase, word := strings.TrimSpace(m[2]+m[3]), m[4]
		switch {
		case filter == "" && word != "":
			q.Words = append(q.Words, splitAtWildcards(word)...)
		case filter == "":
			q.Words = append(q.Words, phrase)
		case filters[filter] != "":
			return q, fmt.Errorf("the search has %s: twice: leave one out", filter)
		default:
			filters[filter] = phrase + strings.TrimSuffix(word, ",")
		}
	}
	q.Words = slices.DeleteFunc(q.Words, func(word string) bool { return fold.String(word) == "" })
	if len(q.Words) == 0 && len(filters) == 0 {
		return q, errors.New("the search is empty: give a word, or a filter such as from:ann")
	}
	p, err := parseSearchPeriod(filters, now)
	if err != nil {
		return q, errors.New(strings.NewReplacer("--since", "since", "--until", "until", "'", `"`).Replace(err.Error()))
	}
	q.From, q.In, q.Since, q.Until = filters["from"], filters["in"], p.Since, p.Until
	return q, nil
}

// splitAtWildcards returns the parts of a word between its asterisks. Parts of words are found
// anyway, so hostna* needs nothing more. A word that has only asterisks stands for itself.
func splitAtWildcards(word string) []string {
	if strings.Trim(word, "*") == "" {
		return []string{word}
	}
	return strings.Split(word, "*")
}

// parseSearchPeriod returns the period that the filters for times describe.
func parseSearchPeriod(filters map[string]string, now time.Time) (Period, error) {
	if filters["since"] != "" && filters["after"] != "" || filters["until"] != "" && filters["before"] != "" {
		return Period{}, errors.New("the search has two beginnings or two ends: leave one out")
	}
	until := cmp.Or(filters["until"], filters["before"])
	if day, ok := parseDay(filters["before"], now); ok {
		until = day.Format(time.RFC3339)
	}
	return ParsePeriod(cmp.Or(filters["since"], filters["after"]), until, now)
}
