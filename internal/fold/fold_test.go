package fold

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// texts is testdata/texts.json.
type texts struct {
	Same      [][]string  // a folded text, and others that fold to it
	Different [][2]string // a text, and a word that must not be found in it
}

func readTexts(t testing.TB) (all texts) {
	data, err := os.ReadFile("testdata/texts.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(data, &all); err != nil {
		t.Fatal(err)
	}
	return all
}

func TestTextsThatLookTheSameFoldToTheSame(t *testing.T) {
	for _, row := range readTexts(t).Same {
		for _, text := range row {
			if got := String(text); got != row[0] {
				t.Errorf("%+q folds to %+q, want %+q", text, got, row[0])
			}
		}
	}
}

func TestMarksWithAMeaningStay(t *testing.T) {
	for _, row := range readTexts(t).Different {
		if strings.Contains(String(row[0]), String(row[1])) {
			t.Errorf("%q is found in %q", row[1], row[0])
		}
	}
}

func TestEachCharacterFoldsLikeItsOtherForms(t *testing.T) {
	for r := range rune(0x20000) { // beyond are only ideographs and invisible characters
		if isSpacingForm(r) || unicode.Is(unicode.Unified_Ideograph, r) || !unicode.IsGraphic(r) {
			continue
		}
		text := string(r)
		want := String(text)
		for _, other := range []string{norm.NFD.String(text), strings.ToUpper(text), strings.ToLower(text), want} {
			if got := String(other); got != want {
				t.Errorf("%+q folds to %+q, but %+q to %+q", text, want, other, got)
			}
		}
	}
}

// FuzzAppend compares the fast path with the slow one.
func FuzzAppend(f *testing.F) {
	for c := range rune(utf8.RuneSelf) {
		f.Add(strings.Repeat(string(c), 17))
		f.Add("Seven x" + string(c) + string(c) + "and Some more")
	}
	for _, row := range readTexts(f).Same {
		f.Add(strings.Join(row, " - "))
	}
	f.Add(strings.Repeat("ﷺ½", 20))
	f.Add("cut off \xe2\x80")
	f.Fuzz(func(t *testing.T, text string) {
		got := String(text)
		var want []byte
		for _, r := range text {
			want = appendRune(want, r)
		}
		if utf8.ValidString(text) && got != string(want) {
			t.Errorf("%+q folds to %+q, want %+q", text, got, want)
		}
	})
}
