#!/usr/bin/env bash
# Puts parley, shoutrrr, Gatus, Alertmanager, and the scripts of ZFS, Netdata and Zabbix into bin/.
set -euo pipefail
cd "$(dirname "$0")"
bin=$PWD/bin work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
for program in apprise borgmatic curl; do
  command -v $program >/dev/null || { echo "$program is missing: apt-get install $program"; exit 1; }
done
go build -C ../.. -o "$bin/" ./cmd/parley

# enter_copy changes to a writable copy of MODULE@VERSION.
enter_copy() {
  local source
  cd "$(mktemp -d -p "$work")"
  source=$(go env GOMODCACHE)/$(sed 's/[[:upper:]]/!\L&/g' <<<"$1") # the cache writes "T" as "!t"
  # For a module that asks for a newer Go, this fails after the download.
  GOTOOLCHAIN=local go mod download "$1" 2>errors || [ -d "$source" ] || { cat errors; exit 1; }
  cp -R "$source/." .
  chmod -R u+w .
}

# shoutrrr asks for Go 1.27. Without its service for MQTT, Go 1.26 can build it.
enter_copy github.com/nicholas-fedor/shoutrrr@v0.25.1
sed -i -e 's/^go 1.27$/go 1.26.0/' -e '/^toolchain /d' go.mod
sed -i /mqtt/d pkg/router/servicemap.go
GOWORK=off GOEXPERIMENT=jsonv2 go build -trimpath -o "$bin/" ./shoutrrr

# Debian has ZFS in the component contrib, and installing it would build a kernel module. So it is only
# unpacked, from a package list of its own. So are Netdata and Zabbix, which would start their services.
cd "$work"
mkdir -p lists/partial
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Codename: bookworm' | sort -u | sed -n 1p)
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror bookworm main contrib" > sources.list
apt=(apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$work/lists"
  -o Dir::Cache="$work" -o APT::Sandbox::User="$(id -un)")
"${apt[@]}" update
"${apt[@]}" download zfs-zed netdata-core netdata-plugins-bash zabbix-server-pgsql
for package in *.deb; do dpkg -x "$package" root; done
cp root/etc/zfs/zed.d/zed-functions.sh root/usr/bin/zabbix_js root/usr/lib/netdata/plugins.d/alarm-notify.sh "$bin/"
# Netdata's defaults would also send mail to root.
sed 's/^SEND_EMAIL=.*/SEND_EMAIL=NO/' root/usr/lib/netdata/conf.d/health_alarm_notify.conf > "$bin/health_alarm_notify.conf"
zcat root/usr/share/zabbix-server-pgsql/data.sql.gz > "$bin/zabbix.sql"
"$bin/zabbix_js" --version >/dev/null || { echo "zabbix_js does not run: apt-get install libcurl3-gnutls libxml2"; exit 1; }

enter_copy github.com/TwiN/gatus/v5@v5.36.0
GOWORK=off go build -trimpath -o "$bin/" -ldflags -s .

version=0.35.0
enter_copy github.com/prometheus/alertmanager@v$version
mkdir -p ui/app/dist && touch ui/app/dist/{index.html,favicon.ico} # the module lacks its web pages
echo "building Alertmanager $version; the first time, this takes some minutes"
GOWORK=off go build -trimpath -o "$bin/" -ldflags "-s -X github.com/prometheus/common/version.Version=$version" ./cmd/alertmanager
