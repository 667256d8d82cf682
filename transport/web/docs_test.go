package web

import (
	"os"
	"regexp"
	"slices"
	"testing"
)

// The tables of docs/api.md have one row for each call, which names only fields that the request has.
func TestDocsListAllCalls(t *testing.T) {
	page, err := os.ReadFile("../../docs/api.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile("(?m)^\\| `([A-Z]+[a-z]\\w+)` \\|([^|]*)\\|").FindAllStringSubmatch(string(page), -1)
	for _, call := range allCalls() {
		i := slices.IndexFunc(rows, func(row []string) bool { return row[1] == string(call.Name()) })
		if i < 0 {
			t.Errorf("docs/api.md does not list %s", call.Name())
			continue
		}
		for _, field := range regexp.MustCompile(`\w+`).FindAllString(rows[i][2], -1) {
			if call.Input().Fields().ByJSONName(field) == nil {
				t.Errorf("docs/api.md gives %s the unknown field %s", call.Name(), field)
			}
		}
		rows = slices.Delete(rows, i, i+1)
	}
	for _, row := range rows {
		t.Errorf("docs/api.md lists %s twice, or there is no such call", row[1])
	}
}
