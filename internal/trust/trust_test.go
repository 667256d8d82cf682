package trust

import (
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestTokenSurvivesItsText(t *testing.T) {
	token := NewToken("n4", []string{"192.0.2.1:7000", "[2001:db8::1]:7000"}, time.Now())
	text := token.Text()
	if got, err := ParseToken(" " + text + "\n"); err != nil || !reflect.DeepEqual(got, token) {
		t.Errorf("%+v, %v; want %+v", got, err, token)
	}
	for i := range len(text) {
		if _, err := ParseToken(text[:i]); err == nil {
			t.Errorf("%d of %d bytes were enough", i, len(text))
		}
	}
	if _, err := ParseToken("n5" + strings.TrimPrefix(text, "n4")); err == nil {
		t.Error("a mistyped name was not noticed")
	}
	other := NewToken("n4", token.Addrs, token.Expires).Credential()
	if c := token.Credential(); c.TokenID == other.TokenID || c.Secret == other.Secret {
		t.Errorf("two tokens have the credentials %+v and %+v", c, other)
	}
}

func FuzzParseToken(f *testing.F) {
	f.Add(NewToken("n4", []string{"h:7000"}, time.Now()).Text())
	f.Fuzz(func(t *testing.T, text string) {
		token, err := ParseToken(text)
		if err != nil {
			return
		}
		if again, err := ParseToken(token.Text()); err != nil || !reflect.DeepEqual(again, token) {
			t.Errorf("%+v became %+v, %v", token, again, err)
		}
	})
}

func TestListChecksNameAndKey(t *testing.T) {
	list := List{Index: 1, Nodes: []Node{{Name: "n1", Key: "one"}, {Name: "n2", Key: "two"}}}
	if err := list.Check("n2", "two"); err != nil {
		t.Error(err)
	}
	if err := list.Check("n2", "one"); !errors.Is(err, ErrWrongKey) {
		t.Errorf("the key of another node: %v", err)
	}
	if list.Check("n3", "two") == nil || (List{}).Check("", "") == nil {
		t.Error("an unknown name was accepted")
	}
}

func TestCheckName(t *testing.T) {
	for name, valid := range map[string]bool{
		"n1": true, "a-b": true, strings.Repeat("n", 63): true,
		"": false, "N1": false, "-a": false, "a-": false, "a.b": false, "a b": false, strings.Repeat("n", 64): false,
	} {
		if err := CheckName(name); (err == nil) != valid {
			t.Errorf("%q: %v", name, err)
		}
	}
}
