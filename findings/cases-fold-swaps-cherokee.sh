#!/usr/bin/env bash
# golang.org/x/text v0.44.0, package cases: Fold swaps the two cases of Cherokee, instead of mapping both to one.
#
# Unicode's CaseFolding.txt maps the small letters, such as U+AB70, to the capitals, such as U+13A0, and leaves the
# capitals unchanged. The library also maps the capitals to the small letters. So two texts that differ only in case
# are still different after folding, although strings.EqualFold takes them for the same.
#
# Output seen:
#   "\u13a0" folds to "\uab70"
#   "\uab70" folds to "\u13a0"
#   strings.EqualFold: true
#
# The script fails if that has changed.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cat > main.go <<'GO'
package main

import (
	"fmt"
	"strings"

	"golang.org/x/text/cases"
)

func main() {
	const capital, small = "\u13a0", "\uab70"
	for _, letter := range []string{capital, small} {
		fmt.Printf("%+q folds to %+q\n", letter, cases.Fold().String(letter))
	}
	fmt.Println("strings.EqualFold:", strings.EqualFold(capital, small))
}
GO
go mod init finding > /dev/null 2>&1
go get golang.org/x/text@v0.44.0 > /dev/null 2>&1
go run . | tee seen
diff seen - <<'END'
"\u13a0" folds to "\uab70"
"\uab70" folds to "\u13a0"
strings.EqualFold: true
END
