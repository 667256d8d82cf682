package photo

import (
	"bytes"
	"flag"
	"image"
	_ "image/jpeg"
	_ "image/png"
	"os"
	"testing"
)

var update = flag.Bool("update", false, "rewrite testdata/without.*; check them with exiftool -a '-gps*'")

var formats = []string{"jpg", "png", "webp", "tif"}

func read(t testing.TB, name string) []byte {
	b, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// exiftool has written the places into the pictures, as Exif and as XMP.
func TestWithoutPlace(t *testing.T) {
	for _, format := range formats {
		got := WithoutPlace(read(t, "place."+format))
		if *update {
			os.WriteFile("testdata/without."+format, got, 0o644)
		}
		if !bytes.Equal(got, read(t, "without."+format)) || bytes.Contains(got, []byte("SECRET")) || bytes.Contains(got, []byte("52,30")) {
			t.Errorf("%s: %q", format, got)
		}
		if _, _, err := image.Decode(bytes.NewReader(got)); err != nil && err != image.ErrFormat {
			t.Errorf("%s: %v", format, err)
		}
		archive := append([]byte("PK"), read(t, "place."+format)...)
		for _, same := range [][]byte{got, archive} {
			if !bytes.Equal(WithoutPlace(bytes.Clone(same)), same) {
				t.Errorf("%s: %.10q has changed", format, same)
			}
		}
	}
}

func FuzzWithoutPlace(f *testing.F) {
	for _, format := range formats {
		f.Add(read(f, "place."+format))
	}
	f.Fuzz(func(_ *testing.T, b []byte) { WithoutPlace(bytes.Clone(b)) })
}
