package web

import (
	"fmt"
	"testing"
)

func TestAnInvalidEnumValueListsTheValidOnes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, Config{})
	for _, call := range allCalls() {
		fields := call.Input().Fields()
		for i := range fields.Len() {
			field := fields.Get(i)
			if field.Enum() == nil {
				continue
			}
			valid := field.Enum().Values()
			for _, invalid := range []string{`"member"`, `99`, `true`} {
				request := fmt.Sprintf(`{%q: %s}`, field.JSONName(), invalid)
				for j := range valid.Len() {
					w.call(string(call.Name()), request, 400, string(valid.Get(j).Name()))
				}
			}
		}
	}
}
