name: relevo-cloudy
arch: all
platform: linux
version: "${VERSION}"
version_schema: none # or nfpm rewrites it here, and not in dependencies
section: admin
priority: optional
maintainer: ${MAINTAINER}
homepage: ${HOMEPAGE}
mtime: ${MTIME}
description: |
  replaces Cloudy's avahi-ps with relevo
  Makes /usr/sbin/avahi-ps a link to relevo. Cloudy's web page, its scripts,
  and all other programs that use avahi-ps then publish and find the services
  of a relevo cluster. Cloudy's own script is kept, and restored when this
  package is removed.
conflicts:
  - avahi-ps
replaces:
  - avahi-ps
provides:
  - avahi-ps
contents:
  - src: ../bin/relevo
    dst: /usr/sbin/avahi-ps
    type: symlink
    file_info: {mode: 0777, mtime: "${MTIME}"}
  - src: docs/cloudy.md
    dst: /usr/share/doc/relevo-cloudy/cloudy.md
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/cloudy/lintian-overrides
    dst: /usr/share/lintian/overrides/relevo-cloudy
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/copyright
    dst: /usr/share/doc/relevo-cloudy/copyright
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: ${STAGE}/changelog.gz
    dst: /usr/share/doc/relevo-cloudy/changelog.gz
    file_info: {mode: 0644, mtime: "${MTIME}"}
scripts:
  preinstall: packaging/cloudy/preinst
  postremove: packaging/cloudy/postrm
deb:
  compression: xz
  # With a plain dependency dpkg would unpack this although relevo's preinst has refused, and could not configure it.
  predepends:
    - relevo (>= ${VERSION})
