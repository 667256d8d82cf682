#!/usr/bin/env bash
# go.etcd.io/bbolt v1.5.0, on Linux: with a large InitialMmapSize, a database with one key has a file of 16 MiB.
#
# The documentation says that the option changes the size of the file only on Windows. But bbolt chooses
# by the size of the mapping how to grow the file: above AllocSize, each step is 16 MiB. The rest of the file is a hole.
# It costs no disk, but whatever copies or reads the file gets all those zeros.
#
# Output seen:
#   InitialMmapSize 0: data 24 KiB, file 32 KiB
#   InitialMmapSize 1073741824: data 24 KiB, file 16412 KiB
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
	"os"

	"go.etcd.io/bbolt"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func main() {
	for _, size := range []int{0, 1 << 30} {
		db := must(bbolt.Open(fmt.Sprint(size, ".db"), 0o600, &bbolt.Options{InitialMmapSize: size, PageSize: 4096}))
		must(0, db.Update(func(tx *bbolt.Tx) error {
			return must(tx.CreateBucket([]byte("bucket"))).Put([]byte("key"), []byte("value"))
		}))
		fmt.Printf("InitialMmapSize %d: data %d KiB, file %d KiB\n", size, must(db.Begin(false)).Size()>>10, must(os.Stat(db.Path())).Size()>>10)
	}
}
GO
go mod init finding > /dev/null 2>&1
go get go.etcd.io/bbolt@v1.5.0 > /dev/null 2>&1
go run . | tee seen
diff seen - <<'EOF'
InitialMmapSize 0: data 24 KiB, file 32 KiB
InitialMmapSize 1073741824: data 24 KiB, file 16412 KiB
EOF
