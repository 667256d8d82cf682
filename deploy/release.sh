#!/usr/bin/env bash
# Builds a release into dist/: archives, Debian packages and checksums. The same commit and the
# same version of Go give the same bytes. Needs GNU tar and Perl. PLATFORMS=linux/amd64 builds only one.
# deploy/release-test.sh installs and runs the result.
set -euo pipefail
cd "$(dirname "$0")/.."
GO=${GO:-go}
NFPM=${NFPM:-github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.43.4}

# copy_manual DIR copies the docs, and the files that operators and the authors of clients need beside
# them. The layout is that of the repository, so that links work. A link to any other file of the
# repository becomes text that names the file.
copy_manual() {
  mkdir "$1"
  git ls-files -z ':(glob)*.md' LICENSE docs examples 'api/*.proto' 'deploy/kubernetes*' \
    deploy/prometheus/alerts.yml deploy/prometheus/dashboard.json | tar --null -T - -c | tar -C "$1" -x
  find "$1" -name '*.md' -print0 | MANUAL=$1 xargs -0 perl -0777 -pi -MFile::Basename -MFile::Spec -MCwd=realpath -e '
    my $dir = dirname(File::Spec->abs2rel($ARGV, $ENV{MANUAL}));
    s{\[([^][]+)\]\(([^()#\s]+)[^()]*\)}{
      my ($link, $text, $target) = ($&, $1, "$dir/$2");
      if (-e $target && !-e "$ENV{MANUAL}/$target") {
        my $path = File::Spec->abs2rel(realpath($target));
        $text =~ /^`?\Q$path\E`?$/ ? "`$path`" : "$text (`$path` in the source)";
      } else {
        $link;
      }
    }ge'
  chmod -R u=rwX,go=rX "$1"
}

# generate_help DIR writes the man pages and the shell completions for the Debian package. With -trimpath,
# Go compiles the packages only once for this and for the release for this machine.
generate_help() {
  local shell
  mkdir -p "$1/man"
  TZ=UTC $GO run -trimpath ./cmd/gendocs man "$1/man"
  gzip -9n "$1"/man/*.1
  for shell in bash zsh fish; do
    $GO run -trimpath ./cmd/parley completion "$shell" --config /dev/null > "$1/completion.$shell"
  done
}

# print_licences prints the licences of all that is linked into the binary for GOOS and GOARCH. Most of
# them demand that they accompany it.
print_licences() {
  echo 'Parley is by the Parley authors, under the Apache License 2.0: see the file LICENSE.'
  echo 'Its binary contains the following Go modules. Their source is available under these names.'
  {
    echo "std $($GO env GOVERSION | cut -d' ' -f1) $($GO env GOROOT)"
    $GO list -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}} {{.Dir}}{{end}}{{end}}' ./cmd/parley
  } | sed '/^$/d' | sort -u | while read -r module module_version dir; do
    printf '\n==== %s %s ====\n\n' "$module" "$module_version"
    find "$dir/" -maxdepth 1 -type f \( -iname 'LICEN[CS]E*' -o -iname 'COPYING*' -o -iname 'NOTICE*' \) -print0 |
      sort -z | xargs -0 -r cat
  done
}

[ -z "$(git status --porcelain)" ] || { echo 'commit your changes first'; exit 1; }
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
version=$(git describe --tags --match 'v*' 2>/dev/null || echo "v0.0.0-$(git log -1 --format=%cd-%h --date=format:%Y%m%d)")
export SOURCE_DATE_EPOCH VERSION=${version#v} CGO_ENABLED=0 LC_ALL=C MANUAL=dist/manual HELP=dist/help
# Go's own stamp differs from the version in the file names, and is missing in a linked worktree.
ldflags="-s -w -X $($GO list -m)/cmd/parley/server.version=$version"

rm -rf dist
mkdir dist
copy_manual "$MANUAL"
generate_help "$HELP"
find "$MANUAL" "$HELP" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
for platform in ${PLATFORMS:-linux/amd64 linux/arm64 darwin/amd64 darwin/arm64}; do
  echo "building $platform"
  export ARCH=${platform#*/}
  name=parley-$version-${platform%/*}-$ARCH
  export PROGRAM=dist/$name/parley COPYRIGHT=dist/$name/COPYRIGHT
  cp -R "$MANUAL" "dist/$name"
  GOOS=${platform%/*} GOARCH=$ARCH $GO build -buildvcs=true -trimpath -ldflags="$ldflags" -o "$PROGRAM" ./cmd/parley
  GOOS=${platform%/*} GOARCH=$ARCH print_licences > "$COPYRIGHT"
  if [[ $platform == linux/* ]]; then
    $GO run "$NFPM" package -f deploy/debian/nfpm.yaml -p deb -t "dist/parley_${VERSION}_$ARCH.deb"
  fi
  tar -C dist --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --mode=u+rw,go=rX -c "$name" | gzip -n > "dist/$name.tar.gz"
  rm -r "dist/$name"
done
rm -r "$MANUAL" "$HELP"
cd dist && sha256sum -- * > SHA256SUMS && cat SHA256SUMS
