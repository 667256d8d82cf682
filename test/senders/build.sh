#!/usr/bin/env bash
# Builds parley and Alertmanager into bin/. Alertmanager's module lacks its web pages, so a copy gets empty ones.
set -euo pipefail
cd "$(dirname "$0")"
version=0.35.0 bin=$PWD/bin copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
go build -C ../.. -o "$bin/" ./cmd/parley
cd "$copy"
go mod download github.com/prometheus/alertmanager@v$version
cp -R "$(go env GOMODCACHE)/github.com/prometheus/alertmanager@v$version/." .
chmod -R u+w .
mkdir -p ui/app/dist && touch ui/app/dist/{index.html,favicon.ico}
echo "building Alertmanager $version; the first time, this takes some minutes"
GOWORK=off go build -trimpath -o "$bin/" -ldflags "-s -X github.com/prometheus/common/version.Version=$version" ./cmd/alertmanager
