package transcript

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/parley-chat/parley/api/parley"
)

func TestParseSearch(t *testing.T) {
	friday := time.Date(2026, 12, 25, 15, 0, 0, 0, time.UTC)
	day := func(n int) time.Time { return time.Date(2026, 12, n, 0, 0, 0, 0, time.UTC) }
	for text, want := range map[string]parley.Search{
		" db-2  timeout ":                   {Words: []string{"db-2", "timeout"}},
		"東京\u3000db-2\u00a0from:ann":        {Words: []string{"東京", "db-2"}, From: "ann"},
		`"no route" “to host” "not closed`:  {Words: []string{"no route", "to host", "not closed"}},
		`login:ann 10.0.0.1:80 "from:ann"`:  {Words: []string{"login:ann", "10.0.0.1:80", "from:ann"}},
		"from:@ann in:#ops since:monday":    {From: "@ann", In: "#ops", Since: day(21)},
		`from:"disk alerts" until:thursday`: {From: "disk alerts", Until: day(25)},

		`hostna* *.org web-*.de * "a*b"`:         {Words: []string{"hostna", ".org", "web-", ".de", "*", "a*b"}},
		"«\u00a0no route\u00a0» ‘can’t go’ 「東京」": {Words: []string{"no route", "can't go", "東京"}},
		`'tis ann's`:                       {Words: []string{"'tis", "ann's"}},
		"From: @ann, IN:ops":               {From: "@ann", In: "ops"},
		"ｉｎ：＃ops from:\u200eann":           {From: "ann", In: "#ops"},
		"in:@ops from:":                    {Words: []string{"from:"}, In: "@ops"},
		"after:2026‑12‑21 before:thursday": {Since: day(21), Until: day(24)},
		"retry after: 30s":                 {Words: []string{"retry", "after:", "30s"}},
	} {
		if got, err := ParseSearch(text, friday); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{" ", "\u200b\u0301", `" "`, "since:soon", "since:2h after:3h", "from:ann from:bob", strings.Repeat("x", 2000)} {
		if _, err := ParseSearch(text, friday); err == nil || strings.Contains(err.Error(), "--") {
			t.Errorf("%.20s: %v", text, err)
		}
	}
}
