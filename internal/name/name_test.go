package name

import (
	"errors"
	"strings"
	"testing"
	"unicode"
)

func TestUser(t *testing.T) {
	for _, c := range []struct{ name, key, shown string }{
		{"Bob", "bob", "Bob"},
		{"ÄRGER", "ärger", "ÄRGER"},
		{"e\u0301", "é", "é"},
		{"ｂｏｂ", "bob", "bob"},
		{"Ångström", "ångström", "Ångström"},
		{"mİke", "mi\u0307ke", "mİke"}, // not mike
		{strings.Repeat("x", 64), strings.Repeat("x", 64), strings.Repeat("x", 64)},
		// People type these names on the keyboards of their languages.
		{"Գևորգ", "գեւորգ", "Գևորգ"}, {"Լևոն", "լեւոն", "Լևոն"}, {"สำลี", "ส\u0e4d\u0e32ลี", "สำลี"}, {"ບຸນຄຳ", "ບຸນຄ\u0ecd\u0eb2", "ບຸນຄຳ"},
		{"José.", "josé.", "José."}, {"Jörg_", "jörg_", "Jörg_"}, {"В’ячеслав", "в'ячеслав", "В'ячеслав"}, {"Вʼячеслав", "в'ячеслав", "В'ячеслав"},
		{"Γιώργος", "γιώργοσ", "Γιώργος"}, {"ΓΙΏΡΓΟΣ", "γιώργοσ", "ΓΙΏΡΓΟΣ"},
		{"田中Ken", "田中ken", "田中Ken"}, {"さくらカナ花", "さくらカナ花", "さくらカナ花"}, {"김철수A", "김철수a", "김철수A"}, {"שרה2", "שרה2", "שרה2"}, {"محمد", "محمد", "محمد"},
		{"n1", "n1", "n1"}, {"nl", "nl", "nl"}, {"हिन्दी", "हिन्दी", "हिन्दी"}, {"می\u200cخواهم", "میخواهم", "می\u200cخواهم"}, {"Gal·la", "gal·la", "Gal·la"},
	} {
		n, err := User(c.name)
		if n != (Name{c.key, c.shown}) || err != nil {
			t.Errorf("%q: %q, %v", c.name, n, err)
		}
		checkStable(t, c.name, n)
	}
}

func TestRoom(t *testing.T) {
	for given, want := range map[string]Name{
		"#Ops": {"#ops", "#Ops"}, "#ＯＰＳ": {"#ops", "#OPS"}, "#cafe\u0301": {"#café", "#café"}, "##Linux": {"##linux", "##Linux"},
		"#2026-Rückblick": {"#2026-rückblick", "#2026-Rückblick"}, "#2026年": {"#2026年", "#2026年"}, "#Երևան": {"#երեւան", "#Երևան"}, "#dev-Серверы": {"#dev-серверы", "#dev-Серверы"},
		"#all": {"#all", "#all"}, "#c++": {"#c++", "#c++"}, "#-": {"#-", "#-"}, "#" + strings.Repeat("x", 63): {"#" + strings.Repeat("x", 63), "#" + strings.Repeat("x", 63)},
	} {
		n, err := Room(given)
		if n != want || err != nil {
			t.Errorf("%q: %q, %v", given, n, err)
		}
		checkStable(t, given, n)
	}
}

func TestRefused(t *testing.T) {
	for name, want := range map[string]error{
		"": ErrEmpty, strings.Repeat("x", 65): ErrLong, strings.Repeat("Ⱥ", 30): ErrLong, "a,b": ErrComma, "a，b": ErrComma,
		"backup job": ErrChars, "a\tb": ErrChars, "a\x00": ErrChars, "\xff": ErrChars, "ann\u200b": ErrChars, "ann\u200d": ErrChars, "a\u00adnn": ErrChars, "ann\ufe0f": ErrChars,
		"ann\u3164": ErrChars, "😀": ErrChars, "a\u00a0b": ErrChars, "שרה2a": ErrChars,
		"аnn": ErrScripts, "dev-аnn": ErrScripts, "О'Brien": ErrScripts, "αnna": ErrScripts, "אann": ErrChars, "#оps": ErrScripts, "カタкириллица": ErrScripts,
		"a!b": ErrUser, "a@b": ErrUser, "a＃b": ErrUser, "＃ops": ErrIsRoom, "+a": ErrUser, "－a": ErrUser, "$a": ErrUser,
		"all": ErrReserved, "Here": ErrReserved, "ＡＬＬ": ErrReserved,
		"#": ErrRoom, "#a*": ErrRoom, "#＊": ErrRoom, "#a b": ErrChars, "#" + strings.Repeat("x", 64): ErrLong, "#Ⱥ" + strings.Repeat("x", 61): ErrLong,
	} {
		if n, err := Parse(name); !errors.Is(err, want) {
			t.Errorf("%q: %q, %v; want %v", name, n, err, want)
		}
		if Key(name) != name {
			t.Errorf("the key of %q, which is no name, is %q", name, Key(name))
		}
	}
}

func TestSame(t *testing.T) {
	for _, c := range []struct {
		a, b string
		want bool
	}{
		{"Ann", "ann", true}, {"mike", "mİke", false}, {"#infra", "#İnfra", false}, {"#İnfra", "#i\u0307nfra", true}, {"#ops", "#ＯＰＳ", true},
		{"ann", "#ann", false}, {"ann", "ann\u200b", false}, {"ı", "i", false}, {"n1", "nl", false}, {"straße", "strasse", false},
	} {
		if Same(c.a, c.b) != c.want || Same(c.b, c.a) != c.want {
			t.Errorf("%q and %q: the same: %v", c.a, c.b, !c.want)
		}
	}
}

// TestAllOfUnicode: for every character, the display name and the key resolve to the same user, and no
// invisible character makes a different user.
func TestAllOfUnicode(t *testing.T) {
	names := 0
	for r := rune(0x80); r <= unicode.MaxRune; r++ {
		for _, name := range []string{string(r), "a" + string(r), string(r) + "a"} {
			n, err := User(name)
			if err != nil {
				continue
			}
			names++
			checkStable(t, name, n)
			if unicode.In(r, unicode.Cf, unicode.Other_Default_Ignorable_Code_Point, unicode.Variation_Selector, unicode.White_Space) {
				t.Errorf("%q is a name", name)
			}
		}
	}
	if names < 150_000 {
		t.Errorf("only %d names", names)
	}
}

func checkStable(t *testing.T, given string, n Name) {
	t.Helper()
	if key := uncheckedKey(given); key != n.Key {
		t.Errorf("%q has the key %q, but calls %q", given, n.Key, key)
	}
	if again, err := Parse(n.DisplayName); again != n || err != nil {
		t.Errorf("%q is shown as %q, which is the name %q, %v", given, n.DisplayName, again, err)
	}
	if again, err := Parse(n.Key); again.Key != n.Key || err != nil {
		t.Errorf("the key of %q is %q, and the key of that is %q, %v", given, n.Key, again.Key, err)
	}
}

func BenchmarkUser(b *testing.B) {
	for _, name := range []string{"ann", "Ann", "Jörg", "สำลี"} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := User(name); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestOnlyNewUsersCannotBeCalledChannel(t *testing.T) {
	for _, name := range []string{"channel", "Everyone"} {
		if _, err := NewUser(name); !errors.Is(err, ErrReserved) {
			t.Errorf("a new user %q: %v", name, err)
		}
		if _, err := User(name); err != nil {
			t.Errorf("an older user %q: %v", name, err)
		}
	}
}
