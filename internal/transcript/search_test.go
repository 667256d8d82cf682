package transcript

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley"
)

func TestParseSearch(t *testing.T) {
	friday := time.Date(2026, 12, 25, 15, 0, 0, 0, time.UTC)
	day := func(n int) time.Time { return time.Date(2026, 12, n, 0, 0, 0, 0, time.UTC) }
	for text, want := range map[string]parley.Search{
		" db-2  timeout ":                   {Words: []string{"db-2", "timeout"}},
		"東京\u3000db-2\u00a0from:ann":        {Words: []string{"東京", "db-2"}, From: "ann"},
		`"no route" “to host” "not closed`:  {Words: []string{"no route", "to host", "not closed"}},
		`login:ann 10.0.0.1:80 "from:ann"`:  {Words: []string{"login:ann", "10.0.0.1:80", "from:ann"}},
		"from:@ann in:#ops since:monday":    {From: "ann", In: "#ops", Since: day(21)},
		`from:"disk alerts" until:thursday`: {From: "disk alerts", Until: day(25)},
	} {
		if got, err := ParseSearch(text, friday); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{" ", "since:soon", "from:ann from:bob", strings.Repeat("x", 2000)} {
		if _, err := ParseSearch(text, friday); err == nil || strings.Contains(err.Error(), "--") {
			t.Errorf("%.20s: %v", text, err)
		}
	}
}
