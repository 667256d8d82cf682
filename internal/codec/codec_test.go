package codec

import (
	"bytes"
	"errors"
	"testing"
	"time"
)

type sample struct {
	Text  string
	List  []uint64
	Items map[string]int
	Inner struct{ At time.Time }
}

func at(t time.Time) *sample {
	s := new(sample)
	s.Inner.At = t
	return s
}

func year(y int) time.Time { return time.Date(y, 1, 1, 0, 0, 0, 0, time.UTC) }

// With the defaults of the library, each of these is refused or changed by the decoder.
func TestAwkwardValuesComeBackEqual(t *testing.T) {
	for name, v := range map[string]*sample{
		"invalid UTF-8": {Text: "a\xffb"},
		"long list":     {List: make([]uint64, 200_000)},
		"nanoseconds":   at(time.Unix(1_700_000_000, 123_456_789).UTC()),
	} {
		if _, err := Entries.MarshalExact(v); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMarshalExactRefusesWhatChanges(t *testing.T) {
	for name, v := range map[string]any{
		"year 10000":       at(year(10_000)),
		"unexported field": &struct{ n int }{1},
		"function":         &struct{ F func() }{},
	} {
		if data, err := Entries.MarshalExact(v); err == nil {
			t.Errorf("%s is encoded as %x", name, data)
		}
	}
}

func TestOnlyRequestsLimitLists(t *testing.T) {
	for length, fits := range map[int]bool{MaxRequestList: true, MaxRequestList + 1: false} {
		data, _ := Marshal(sample{List: make([]uint64, length)})
		checked, decoded := Requests.CheckLimits(data), Requests.Unmarshal(data, new(sample))
		if (checked == nil) != fits || (decoded == nil) != fits {
			t.Errorf("%d elements: %v; %v", length, checked, decoded)
		}
		if err := Results.Unmarshal(data, new(sample)); err != nil {
			t.Errorf("%d elements in a result: %v", length, err)
		}
	}
}

func TestOnlyResultsIgnoreUnknownFields(t *testing.T) {
	data, _ := Marshal(struct{ Newer int }{1})
	for _, strict := range []Decoder{Requests, Entries} {
		if err := strict.Unmarshal(data, new(sample)); !errors.Is(err, ErrUnknownField) {
			t.Errorf("got %v, want ErrUnknownField", err)
		}
	}
	if err := Results.Unmarshal(data, new(sample)); err != nil {
		t.Error(err)
	}
}

func TestMapsHaveOneEncoding(t *testing.T) {
	v := sample{Items: map[string]int{"a": 1, "b": 2, "c": 3, "d": 4, "e": 5}}
	first, _ := Marshal(v)
	for range 20 {
		if again, _ := Marshal(v); !bytes.Equal(first, again) {
			t.Fatalf("%x, and then %x", first, again)
		}
	}
}

func TestClampedTimesComeBackEqual(t *testing.T) {
	now, first, last := time.Now(), time.Unix(0, 1), time.Unix(0, 1<<63-1)
	for _, c := range [][2]time.Time{{}, {now, now}, {year(-5), first}, {year(1970), first}, {year(2300), last}, {year(1 << 30), last}} {
		v := ClampTimes(*at(c[0]))
		if _, err := Entries.MarshalExact(&v); err != nil || !v.Inner.At.Equal(c[1]) {
			t.Errorf("%v becomes %v, want %v; error %v", c[0], v.Inner.At, c[1], err)
		}
	}
}
