# The Debian package. deploy/release.sh sets the variables.
name: parley
arch: ${ARCH}
version: ${VERSION}
section: net
maintainer: The Parley authors <https://github.com/parley-chat/parley>
description: A chat cluster that keeps its messages
homepage: https://github.com/parley-chat/parley
license: Apache-2.0
depends: [adduser]
contents:
  - {src: "${PROGRAM}", dst: /usr/bin/parley, expand: true, file_info: {mode: 0755}}
  - {src: deploy/debian/parley.service, dst: /lib/systemd/system/parley.service, file_info: {mode: 0644}}
  - {src: deploy/prometheus/alerts.yml, dst: /usr/share/parley/alerts.yml, file_info: {mode: 0644}}
  - {src: deploy/prometheus/dashboard.json, dst: /usr/share/parley/dashboard.json, file_info: {mode: 0644}}
  # Warnings of the nodes name this page, and the web may be out of reach then.
  - {src: docs/operations.md, dst: /usr/share/doc/parley/docs/operations.md, file_info: {mode: 0644}}
  # It sends administrators to these two for invitations, passwords and devices.
  - {src: docs/accounts.md, dst: /usr/share/doc/parley/docs/accounts.md, file_info: {mode: 0644}}
  - {src: docs/paging.md, dst: /usr/share/doc/parley/docs/paging.md, file_info: {mode: 0644}}
  # What to do after a break-in at the provider.
  - {src: docs/company-login.md, dst: /usr/share/doc/parley/docs/company-login.md, file_info: {mode: 0644}}
  - {src: LICENSE, dst: /usr/share/doc/parley/copyright, file_info: {mode: 0644}}
scripts:
  postinstall: deploy/debian/postinst
  preremove: deploy/debian/prerm
