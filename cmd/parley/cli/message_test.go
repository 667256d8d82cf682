package cli

import (
	"testing"

	"github.com/parley-chat/parley/api/parley"
)

func TestFormatMessage(t *testing.T) {
	for want, attributes := range map[string]parley.Attributes{
		"#ops ann: hi":                              "",
		"* #ops ann hi":                             "kind=action\n",
		"[x) #ops bob: (y] #ops ann: hi":            "name=x] #ops bob: [y\n",
		"[alerts] #ops ann: hi":                     "kind=notice\nname=alerts\n",
		"#ops ann reacted: hi":                      "kind=reaction\nre=0000000000001\n",
		"#ops ann deleted a message":                "kind=redaction\nre=0000000000001\n",
		"#ops ann: (deleted)":                       "kind=redacted\n",
		"#ops ann: (deleted by Mara)":               "deleted-by=Mara\nkind=redacted\n",
		"older messages of #ops are no longer kept": "kind=missing\n",
	} {
		if got := FormatMessage(parley.Message{From: "ann", To: "#ops", Body: "hi", Attributes: attributes}, Escape); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
