#!/usr/bin/env bash
# Tries what 'make release' has left in dist/, as its users would. It boots a new Debian system with systemd
# in a container without a network. There it runs each archive for Linux, and takes the Debian package from
# its installation to its purge. The last lines say what was run, and what was only built.
#
# Needs root, Debian, and: apt-get install mmdebstrap systemd-container
# The archive for another processor runs if qemu-user-static is installed.
#
#   DEBIAN_ROOT   a directory in which the downloaded system is kept for the next run
set -euo pipefail
cd "$(dirname "$0")/.."

say() { printf '== %s\n' "$*"; }
die() { printf 'release-test: FAIL: %s\n' "$*" >&2; exit 1; }

# inside SCRIPT runs a shell script in the container, as root.
inside() {
  nsenter --target "$init" --all env -i HOME=/root PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive \
    bash -euo pipefail -c "$1" </dev/null
}

# check SCRIPT [TEXT] runs a script in the container, which must succeed and print the text.
check() {
  local output
  printf '   %s\n' "$1"
  output=$(inside "$1" 2>&1) || die "the command has failed: $output"$'\n'"$(inside 'journalctl -n 20')"
  [[ $output == *"${2:-}"* ]] || die "the command does not print '$2': $output"
}

# await SCRIPT repeats a script in the container until it succeeds, for at most three minutes.
await() {
  local deadline=$((SECONDS + 180))
  until inside "$1" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || die "'$1' still fails after three minutes: $(inside 'journalctl -n 20')"
    sleep 0.5
  done
}

# check_manual DIR checks that the relative links and images of the pages in the container's DIR lead to files.
check_manual() {
  local dead
  check "test -s $1/README.md -a -s $1/docs/operations.md"
  dead=$(find "$root$1" -name '*.md' -print0 | xargs -0 perl -0777 -n -MFile::Basename -e '
    s/^ *```.*?^ *```//gms; # code has no links
    s/`[^`]*`//g;
    for my $target (/(?:\]\(|\b(?:src|srcset|href)=")([^#)"\s]+)/g) {
      print "$ARGV: $target\n" unless $target =~ /:/ || -e dirname($ARGV) . "/$target";
    }')
  [ -z "$dead" ] || die "dead links: $dead"
}

# check_help checks that man and bash find the package's pages and completions. The container has neither zsh nor fish.
check_help() {
  check 'MANWIDTH=1000 man parley' 'parley-serve(1)'
  check 'MANWIDTH=1000 man parley serve' '--heartbeat-timeout'
  check "bash -c 'source /usr/share/bash-completion/bash_completion; _completion_loader parley; complete -p parley'" '__parley_in_quotes'
  check 'cat /usr/share/zsh/vendor-completions/_parley' '#compdef parley'
  check 'cat /usr/share/fish/vendor_completions.d/parley.fish' 'complete -c parley'
}

# boot starts the container, and sets init to the ID of its first process.
boot() {
  local system=${DEBIAN_ROOT:-$root} mirror
  if [ ! -e "$system/sbin/init" ]; then
    say 'downloading Debian 12, which takes a minute or more'
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sort -u | sed -n 1p)
    mmdebstrap --quiet --variant=apt --include=systemd-sysv,dbus,adduser,ca-certificates,curl,man-db,bash-completion \
      bookworm "$system" ${mirror:+"$mirror"}
  fi
  [ "$system" = "$root" ] || cp -a "$system" "$root"
  say 'booting the container'
  # Without systemd, there is nobody to ask for a control group.
  local own_cgroup=()
  [ -d /run/systemd/system ] || own_cgroup=(--keep-unit)
  systemd-nspawn --quiet --directory "$root" --machine "parley-test-$$" --boot --private-network --register=no \
    "${own_cgroup[@]}" --link-journal=no --console=passive --bind-ro "$PWD/dist:/dist" >"$work/log" 2>&1 &
  container=$!
  until init=$(pgrep --parent "$container" --exact systemd); do
    kill -0 "$container" 2>/dev/null || die "the container has not started: $(cat "$work/log")"
    sleep 0.5
  done
  await 'systemctl is-active multi-user.target'
}

clean_up() {
  if [ -n "$container" ] && kill "$container" 2>/dev/null; then wait "$container" || true; fi
  rm -rf --one-file-system "$work"
}

# test_archive FILE ARCH [EMULATOR] unpacks an archive in an empty directory, and chats through its binary.
test_archive() {
  local dir=/srv/$2 parley="${3:+$3 }/srv/$2/parley" start=dev
  # 'parley dev' executes its own binary, and the kernel would not use the emulator for that.
  [ -z "${3:-}" ] || start='serve --open --name n1 --members n1=127.0.0.1:7000 --data data --client-plaintext'
  check "install -d -o nobody $dir && tar -C $dir --strip-components=1 -xf /dist/$1"
  check_manual "$dir"
  local name=${1%-linux-*}
  check "$parley version" "parley ${name#parley-} "
  check "systemd-run --unit archive-$2 --uid nobody --working-directory $dir $parley $start"
  await "$parley list"
  check "$parley create ann && $parley create bob && $parley send bob 'there and back' --user ann"
  check "$parley listen bob --drain" 'there and back'
  check 'curl -fsS http://127.0.0.1:3000/' '<title>Parley'
  check "systemctl stop archive-$2 && ! systemctl is-failed archive-$2"
}

# test_package FILE installs a package, sets up a node, and then reinstalls, removes and purges the package.
test_package() {
  local install="apt-get install -y /dist/$1" pid
  local as_ann='PARLEY_PASSWORD=release-test-password parley --ca /root/nodes.pem'
  local ready='parley health --wait 60s'
  check "$install" "Next, run 'parley init"
  check_manual /usr/share/doc/parley
  check_help
  check 'systemd-analyze verify parley.service && ! systemctl is-active parley'
  check 'echo 127.0.0.1 chat.example.org n1.chat.example.org >> /etc/hosts'
  check 'parley init --domain chat.example.org --acme none --address 127.0.0.1' 'parley join'
  check 'systemctl is-enabled parley && stat -c %U "/proc/$(systemctl show -P MainPID parley)"' $'enabled\nparley'
  check 'parley admin certificate --pem > /root/nodes.pem && parley admin policy registration open'
  check 'curl -fsS --cacert /root/nodes.pem https://chat.example.org/' '<title>Parley'
  check "$as_ann create ann && $as_ann send ann 'there and back' --user ann"
  check "systemctl reload parley && $as_ann listen ann --user ann --drain" 'there and back'
  check "$as_ann send ann 'still here' --user ann"

  say 'a reinstallation leaves the node running'
  pid=$(inside 'systemctl show -P MainPID parley')
  check "$install --reinstall" 'still runs the former binary'
  check "test \$(systemctl show -P MainPID parley) = $pid && systemctl restart parley && $ready"

  say 'a removal stops the node, and keeps its settings and messages'
  check 'apt-get remove -y parley && test ! -e /usr/bin/parley && ! systemctl is-active parley'
  check "$install" 'systemctl enable --now parley'
  check "systemctl enable --now parley && $ready && $as_ann listen ann --user ann --drain" 'still here'

  say 'a purge leaves only the data'
  check 'apt-get purge -y parley' 'still in /var/lib/parley'
  check 'echo left: $(find /etc /usr /var/lib -name "parley*" -prune).' 'left: /var/lib/parley.'
  check 'test -s /var/lib/parley/node.json -a -s /var/lib/parley/group-0/raft.db'
}

[ "$(id -u)" = 0 ] || die 'the container needs root: run this with sudo'
for tool in mmdebstrap systemd-nspawn; do
  command -v "$tool" >/dev/null || die "$tool is missing: apt-get install mmdebstrap systemd-container"
done
[ -e dist/SHA256SUMS ] || die "dist/SHA256SUMS is missing: run 'make release' first"
say 'checksums'
(cd dist && sha256sum -- parley* | diff SHA256SUMS -) || die 'the files in dist/ differ from SHA256SUMS'
native=$(dpkg --print-architecture)
compgen -G "dist/parley_*_$native.deb" >/dev/null || die "dist/ has no package for $native: run 'make release'"

work=$(mktemp -d -p /var/tmp)
root=$work/root container=''
trap clean_up EXIT
boot

# The archives come first: their commands would read the config file of the package's node.
results=()
for path in dist/*.tar.gz dist/*.deb; do
  file=${path#dist/}
  case $file in
    *-linux-$native.tar.gz)
      say "$file"
      test_archive "$file" "$native"
      result='run: three nodes'
      ;;
    *-linux-*.tar.gz)
      case $file in
        *-arm64.tar.gz) arch=arm64 emulator=qemu-aarch64-static ;;
        *) arch=amd64 emulator=qemu-x86_64-static ;;
      esac
      result='only built, NOT run: qemu-user-static is missing'
      if command -v "$emulator" >/dev/null; then
        say "$file"
        cp "$(command -v "$emulator")" "$root/usr/bin/"
        test_archive "$file" "$arch" "$emulator"
        result='run: one node, under QEMU'
      fi
      ;;
    *_$native.deb)
      say "$file"
      test_package "$file"
      result='installed, run under systemd, reinstalled, removed, purged'
      ;;
    *.deb) result='only built, NOT installed: it is for another processor' ;;
    *) result='only built, NOT run: it is for another operating system' ;;
  esac
  results+=("$file: $result")
done
say 'release-test: ok'
printf '%s\n' "${results[@]}"
