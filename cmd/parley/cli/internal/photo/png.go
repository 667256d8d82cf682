package photo

import (
	"bytes"
	"compress/zlib"
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"io"
	"regexp"
	"slices"
	"strings"
)

// A PNG file (https://www.w3.org/TR/png-3/) is this signature, and then chunks.
const pngMagic = "\x89PNG\r\n\x1a\n"

// chunkOverhead is the size of a chunk's length, type and checksum.
const chunkOverhead = 12

// maxInflated limits how many bytes of metadata are decompressed for one file.
const maxInflated = 32 << 20

// The keywords of text chunks that can have a location.
const (
	xmpKeyword        = "XML:com.adobe.xmp"
	rawProfileKeyword = "Raw profile type " // ImageMagick and GIMP add "exif", "APP1" or "xmp"
)

// locationKeyword matches the keyword of a text chunk that is one location property, as ImageMagick
// writes them.
var locationKeyword = regexp.MustCompile(`^` + locationProperty + `$`)

// stripPNG is StripLocation for a PNG file.
func stripPNG(b []byte) (stripped []byte, found bool) {
	stripped = append(make([]byte, 0, len(b)), pngMagic...)
	rest := b[len(pngMagic):]
	s := pngStripper{inflateBudget: maxInflated}
	for len(rest) >= chunkOverhead {
		size := chunkOverhead + int64(binary.BigEndian.Uint32(rest))
		if size > int64(len(rest)) {
			break
		}
		chunk := rest[:size]
		rest = rest[size:]
		if replacement, changed := s.stripChunk(string(chunk[4:8]), chunk[8:size-4]); changed {
			chunk, found = replacement, true
		}
		stripped = append(stripped, chunk...)
	}
	// What is left is a chunk that was cut off, or something that was appended to the image.
	found = wipe(rest) || found
	return append(stripped, rest...), found
}

// pngStripper strips the chunks of one file.
type pngStripper struct {
	inflateBudget int64 // what is left of maxInflated
}

// stripChunk reports whether a chunk must change. If so, replacement is the whole new chunk, or nil.
func (s *pngStripper) stripChunk(chunkType string, data []byte) (replacement []byte, changed bool) {
	switch chunkType {
	case "IDAT", "fdAT": // pixels
		return nil, false
	case "tEXt", "zTXt", "iTXt":
		keyword, afterKeyword, _ := bytes.Cut(data, []byte{0})
		switch keyword := string(keyword); {
		case locationKeyword.MatchString(keyword):
			return nil, true
		case keyword == xmpKeyword || strings.HasPrefix(keyword, rawProfileKeyword):
			return s.stripText(chunkType, keyword, afterKeyword)
		}
	}
	if !wipe(data) {
		return nil, false
	}
	return encodeChunk(chunkType, data), true
}

// stripText is stripChunk for a text chunk with Exif or XMP. The replacement is not compressed, so
// that it is the same in Go and in every browser.
func (s *pngStripper) stripText(chunkType, keyword string, afterKeyword []byte) (replacement []byte, changed bool) {
	text, ok := s.readText(chunkType, afterKeyword)
	switch {
	case !ok:
		return nil, true // it may have a location that a more lenient reader finds
	case keyword == xmpKeyword && wipe(text):
		const emptyHeader = "\x00\x00\x00\x00" // not compressed, no method, no language, no translated keyword
		return encodeChunk("iTXt", slices.Concat([]byte(keyword+"\x00"+emptyHeader), text)), true
	case keyword != xmpKeyword && wipeRawProfile(text):
		return encodeChunk("tEXt", slices.Concat([]byte(keyword+"\x00"), text)), true
	}
	return nil, false
}

// readText returns the text of a text chunk. It fails if the chunk is damaged, or exceeds the budget.
func (s *pngStripper) readText(chunkType string, afterKeyword []byte) (text []byte, ok bool) {
	if chunkType == "tEXt" {
		return afterKeyword, true
	}
	if len(afterKeyword) < 2 {
		return nil, false
	}
	if chunkType == "zTXt" {
		return s.inflate(afterKeyword[1:]) // after the compression method
	}
	// An iTXt has a compression flag and method. Then come its language, translated keyword and text.
	fields := bytes.SplitN(afterKeyword[2:], []byte{0}, 3)
	if len(fields) < 3 {
		return nil, false
	}
	if afterKeyword[0] == 0 {
		return fields[2], true
	}
	return s.inflate(fields[2])
}

func (s *pngStripper) inflate(compressed []byte) (text []byte, ok bool) {
	r, err := zlib.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, false
	}
	text, err = io.ReadAll(io.LimitReader(r, s.inflateBudget+1))
	s.inflateBudget -= int64(len(text))
	return text, err == nil && s.inflateBudget >= 0
}

// rawProfileHeader matches the start of a raw profile: lines with its name and its size. Its bytes
// follow as lines of hexadecimal digits.
var rawProfileHeader = regexp.MustCompile(`^\n[^\n]*\n *\d+\n`)

// wipeRawProfile is wipe for the text of a raw profile.
func wipeRawProfile(text []byte) (found bool) {
	lines := text[len(rawProfileHeader.Find(text)):]
	var offsets []int // of the digits in lines
	var digits []byte
	for i, c := range lines {
		if strings.IndexByte("0123456789abcdefABCDEF", c) >= 0 {
			offsets, digits = append(offsets, i), append(digits, c)
		}
	}
	profile, _ := hex.AppendDecode(nil, digits) // an odd digit at the end is left out
	if !wipe(profile) {
		return false
	}
	for i, digit := range hex.AppendEncode(nil, profile) {
		lines[offsets[i]] = digit
	}
	return true
}

func encodeChunk(chunkType string, data []byte) []byte {
	chunk := binary.BigEndian.AppendUint32(nil, uint32(len(data)))
	chunk = append(append(chunk, chunkType...), data...)
	return binary.BigEndian.AppendUint32(chunk, crc32.ChecksumIEEE(chunk[4:]))
}
