package cli

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/pflag"

	"github.com/parley-chat/parley"
)

// Size is a flag for a number of bytes: "64KiB", "256MiB", "1GiB" or plain "65536".
type Size uint64

var _ pflag.Value = (*Size)(nil)

// sizeUnits are the units from the largest to the smallest.
func sizeUnits() []struct {
	name  string
	bytes uint64
} {
	return []struct {
		name  string
		bytes uint64
	}{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}
}

func (v Size) String() string {
	for _, u := range sizeUnits() {
		if v != 0 && uint64(v)%u.bytes == 0 {
			return strconv.FormatUint(uint64(v)/u.bytes, 10) + u.name
		}
	}
	return strconv.FormatUint(uint64(v), 10)
}

func (v *Size) Set(text string) error {
	digits, unit := text, uint64(1)
	for _, u := range sizeUnits() {
		if d, ok := strings.CutSuffix(text, u.name); ok {
			digits, unit = strings.TrimSpace(d), u.bytes
			break
		}
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || n > math.MaxInt64/unit {
		return fmt.Errorf("%q is not a size such as 65536, 64KiB or 256MiB", text)
	}
	*v = Size(n * unit)
	return nil
}

func (v *Size) Type() string { return "size" }

// SizeVar defines a flag for a number of bytes.
func SizeVar(flags *pflag.FlagSet, p *uint64, name string, value uint64, usage string) {
	*p = value
	flags.Var((*Size)(p), name, usage)
}

// FormatExactSize returns a size as an administrator has probably written it, such as 25MB or 20GiB.
func FormatExactSize(bytes int64) string {
	if n, err := humanize.ParseBytes(parley.FormatSize(bytes)); err == nil && int64(n) == bytes && bytes >= 1000 {
		return strings.ReplaceAll(parley.FormatSize(bytes), " ", "")
	}
	return Size(bytes).String()
}
