#!/usr/bin/env bash
# Builds dex into bin/, unless it is there. Its published module cannot be installed as it is, so a copy gets another
# go.mod: that one asks for Go 1.27, which the code does not need, and replaces the API's module by a folder that it
# lacks. dex's releases have no valid module versions, so the version is that of a commit.
set -euo pipefail
cd "$(dirname "$0")"
commit=20261021142137-75eb19238e10 bin=$PWD/bin
[ "$("$bin/dex" version 2>/dev/null | head -1)" != "Dex Version: $commit" ] || exit 0

copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
cd "$copy"
module=github.com/dexidp/dex@v0.0.0-$commit
source=$(go env GOMODCACHE)/$module
# An older Go downloads and verifies the module, and only then reports an error.
problem=$(go mod download $module 2>&1) || [ -d "$source" ] || { echo "$problem" >&2; exit 1; }
cp -R "$source/." .
chmod -R u+w .
sed -e 's/^go 1\.27.*/go 1.26.0/' -e '/^replace /d' -e '/^tool /d' \
  -e "s|dex/api/v2 v2\.4\.0|dex/api/v2 v2.4.1-0.$commit|" "$source/go.mod" >go.mod
echo "building dex $commit; the first time, this takes some minutes"
# Only SQLite needs cgo, and the tests keep dex's state in memory.
CGO_ENABLED=0 GOWORK=off go build -mod=mod -trimpath -o "$bin/" -ldflags "-s -X main.version=$commit" ./cmd/dex
