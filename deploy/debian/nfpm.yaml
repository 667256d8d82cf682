# The Debian package. deploy/release.sh sets the variables.
name: parley
arch: ${ARCH}
version: ${VERSION}
section: net
maintainer: The Parley authors
description: |
  team chat and paging that survive the loss of a machine
  Parley is a chat server for teams and their alerts. It runs on three or five
  machines, and keeps every acknowledged message if a minority of them is lost.
  It can page people: an alert notifies their phones until somebody confirms it.
  Parley has a web client and needs no database.
# A node checks the certificates of the ACME authority, of push services and of the login provider.
depends: [adduser, ca-certificates]
contents:
  - {src: "${PROGRAM}", dst: /usr/bin/parley, expand: true, file_info: {mode: 0755}}
  - {src: deploy/debian/parley.service, dst: /lib/systemd/system/parley.service, file_info: {mode: 0644}}
  - {src: deploy/prometheus/alerts.yml, dst: /usr/share/parley/alerts.yml, file_info: {mode: 0644}}
  - {src: deploy/prometheus/dashboard.json, dst: /usr/share/parley/dashboard.json, file_info: {mode: 0644}}
  - {src: "${HELP}/man/*.1.gz", dst: /usr/share/man/man1/, expand: true, file_info: {mode: 0644}}
  - {src: "${HELP}/completion.bash", dst: /usr/share/bash-completion/completions/parley, expand: true, file_info: {mode: 0644}}
  - {src: "${HELP}/completion.zsh", dst: /usr/share/zsh/vendor-completions/_parley, expand: true, file_info: {mode: 0644}}
  - {src: "${HELP}/completion.fish", dst: /usr/share/fish/vendor_completions.d/parley.fish, expand: true, file_info: {mode: 0644}}
  # Warnings and alerts name pages of the manual, and the web may be out of reach then.
  - {src: "${MANUAL}", dst: /usr/share/doc/parley, type: tree, expand: true}
  - {src: "${COPYRIGHT}", dst: /usr/share/doc/parley/copyright, expand: true, file_info: {mode: 0644}}
scripts:
  postinstall: deploy/debian/postinst
  preremove: deploy/debian/prerm
  postremove: deploy/debian/postrm
