package photo

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"flag"
	"image"
	_ "image/jpeg"
	_ "image/png"
	"os"
	"regexp"
	"slices"
	"testing"
)

var update = flag.Bool("update", false, "rewrite testdata/without.*; check them with exiftool -a '-gps*' '-loc*'")

// formats are the endings of testdata/place.*. exiftool and FFmpeg wrote their locations. ImageMagick
// converted a JPEG to magick.png. gimp.png has its Exif and XMP only in compressed text chunks.
// motion.jpg is a JPEG without a location, followed by a video with one.
var formats = []string{"jpg", "png", "webp", "tif", "heic", "magick.png", "gimp.png", "motion.jpg", "mp4", "mov"}

// place matches the locations of the test files: as text, in hexadecimal, and in 3GPP's fixed point.
var place = regexp.MustCompile(`SECRET|52,30|52/1|52\.51|534543524554|\x00\x0d\x60`)

func read(t testing.TB, name string) []byte {
	b, err := os.ReadFile("testdata/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestStripLocation(t *testing.T) {
	for _, format := range formats {
		got, found := StripLocation(read(t, "place."+format))
		if *update {
			os.WriteFile("testdata/without."+format, got, 0o644)
		}
		if !found || !bytes.Equal(got, read(t, "without."+format)) || place.Match(got) {
			t.Errorf("%s: found %v: %q", format, found, got)
		}
		if _, _, err := image.Decode(bytes.NewReader(got)); err != nil && err != image.ErrFormat {
			t.Errorf("%s: %v", format, err)
		}
	}
}

func TestOtherFilesStayAsTheyAre(t *testing.T) {
	files := map[string][]byte{}
	for _, format := range []string{"jpg", "mp4", "magick.png", "gimp.png"} {
		files["unplaced."+format] = read(t, "unplaced."+format)
	}
	for _, format := range formats {
		files["without."+format] = read(t, "without."+format)
		files["an archive with place."+format] = append([]byte("PK"), read(t, "place."+format)...)
	}
	for name, file := range files {
		if got, found := StripLocation(bytes.Clone(file)); found || !bytes.Equal(got, file) {
			t.Errorf("%s: found %v: %q", name, found, got)
		}
	}
}

func TestOrientationStays(t *testing.T) {
	const turned, turnedInHex = "\x01\x12\x00\x03\x00\x00\x00\x01\x00\x06", "01120003000000010006"
	for format, want := range map[string]string{"heic": turned, "magick.png": turned, "gimp.png": turnedInHex} {
		if got, _ := StripLocation(read(t, "place."+format)); !bytes.Contains(got, []byte(want)) {
			t.Errorf("%s has lost its orientation", format)
		}
	}
}

func TestVideoAfterPNGLosesItsLocation(t *testing.T) {
	png := read(t, "unplaced.gimp.png")
	got, found := StripLocation(slices.Concat(png, read(t, "place.mov")))
	if !found || !bytes.Equal(got, slices.Concat(png, read(t, "without.mov"))) {
		t.Errorf("found %v: %q", found, got)
	}
}

func TestMetadataThatCannotBeCheckedIsDropped(t *testing.T) {
	var compressed bytes.Buffer
	w := zlib.NewWriter(&compressed)
	w.Write([]byte("a caption"))
	w.Close()
	data := slices.Concat([]byte(xmpKeyword+"\x00\x00"), compressed.Bytes())

	s := pngStripper{inflateBudget: 10}
	for i, wantDropped := range []bool{false, true} {
		if replacement, changed := s.stripChunk("zTXt", data); changed != wantDropped || replacement != nil {
			t.Errorf("chunk %d of 9 bytes, with a budget of 10: changed %v to %q", i, changed, replacement)
		}
	}
	s = pngStripper{inflateBudget: maxInflated}
	if replacement, changed := s.stripChunk("zTXt", data[:len(data)-1]); !changed || replacement != nil {
		t.Errorf("a damaged chunk: changed %v to %q", changed, replacement)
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
	f.Fuzz(func(t *testing.T, b []byte) {
		if got, found := StripLocation(bytes.Clone(b)); !found && !bytes.Equal(got, b) {
			t.Errorf("the file changed without a word: %q", got)
		}
	})
}
