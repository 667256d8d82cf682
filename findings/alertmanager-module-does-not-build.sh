#!/usr/bin/env bash
# github.com/prometheus/alertmanager v0.35.0: go install cannot build the program from the published module.
#
# Package ui embeds the folder app/dist, which the module lacks. A copy of the module builds if that folder has a file.
#
# Output seen:
#   pattern app/dist: no matching files found
#
# The script fails if that has changed.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
if GOBIN=$dir go install github.com/prometheus/alertmanager/cmd/alertmanager@v0.35.0 2> seen; then
  exit 1
fi
grep -o 'pattern app/dist: no matching files found' seen
