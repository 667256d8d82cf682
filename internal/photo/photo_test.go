package photo

import (
	"bytes"
	"encoding/binary"
	"flag"
	"image"
	_ "image/jpeg"
	_ "image/png"
	"os"
	"regexp"
	"testing"
)

var update = flag.Bool("update", false, "rewrite testdata/without.*; check them with exiftool -a '-gps*'")

var formats = []string{"jpg", "png", "webp", "tif", "heic", "magick.png"}

var place = regexp.MustCompile(`SECRET|52,30|52/1|52\.51`)

func read(t testing.TB, name string) []byte {
	b, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// exiftool wrote the locations into the test images, as Exif and as XMP. ImageMagick converted a
// JPEG to magick.png.
func TestStripLocation(t *testing.T) {
	for _, format := range formats {
		got := StripLocation(read(t, "place."+format))
		if *update {
			os.WriteFile("testdata/without."+format, got, 0o644)
		}
		if !bytes.Equal(got, read(t, "without."+format)) || place.Match(got) {
			t.Errorf("%s: %q", format, got)
		}
		if _, _, err := image.Decode(bytes.NewReader(got)); err != nil && err != image.ErrFormat {
			t.Errorf("%s: %v", format, err)
		}
		archive := append([]byte("PK"), read(t, "place."+format)...)
		for _, same := range [][]byte{got, archive} {
			if !bytes.Equal(StripLocation(bytes.Clone(same)), same) {
				t.Errorf("%s: %.10q has changed", format, same)
			}
		}
	}
}

func TestOrientationStays(t *testing.T) {
	const turned = "\x01\x12\x00\x03\x00\x00\x00\x01\x00\x06"
	for _, format := range []string{"heic", "magick.png"} {
		if !bytes.Contains(StripLocation(read(t, "place."+format)), []byte(turned)) {
			t.Errorf("%s has lost its orientation", format)
		}
	}
}

// Each four bytes begin a directory with 10,825 entries.
func TestEndlessDirectoriesAreSkipped(t *testing.T) {
	b := bytes.Repeat([]byte("II*\x00"), 1<<20)
	if entries := (tiff{b, binary.LittleEndian}).entries(0x2a4949); entries != nil {
		t.Errorf("%d entries for each of a million directories", len(entries))
	}
}

func FuzzStripLocation(f *testing.F) {
	for _, format := range formats {
		f.Add(read(f, "place."+format))
	}
	f.Fuzz(func(_ *testing.T, b []byte) { StripLocation(bytes.Clone(b)) })
}
