package cli

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/pflag"

	"github.com/parley-chat/parley/api/parley"
)

// Size is a flag value for a number of bytes: "64KiB", "256MiB", "1GiB" or plain "65536".
type Size uint64

var _ pflag.Value = (*Size)(nil)

type sizeUnit struct {
	name  string
	bytes uint64
}

// sizeUnits returns the suffixes of a Size, largest first.
func sizeUnits() []sizeUnit {
	return []sizeUnit{{"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}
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

// FormatExactSize formats a size without rounding. It prefers decimal units (25MB), then binary
// units (20GiB), then plain bytes, so a configured limit usually looks as it was typed.
func FormatExactSize(bytes int64) string {
	if n, err := humanize.ParseBytes(parley.FormatSize(bytes)); err == nil && int64(n) == bytes && bytes >= 1000 {
		return strings.ReplaceAll(parley.FormatSize(bytes), " ", "")
	}
	return Size(bytes).String()
}
