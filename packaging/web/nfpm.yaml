name: relevo-web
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
  web UI of a relevo cluster
  Shows whether all is well, the hosts, the services and what has happened, in
  English, Spanish and Catalan. Runs under a user of its own, and needs a login.
depends:
  - adduser
  - relevo (>= ${VERSION})
recommends:
  - relevo-apps
contents:
  - src: systemd/relevo-web.service
    dst: /usr/lib/systemd/system/relevo-web.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/web/default
    dst: /etc/default/relevo-web
    type: config
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/copyright
    dst: /usr/share/doc/relevo-web/copyright
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: ${STAGE}/changelog.gz
    dst: /usr/share/doc/relevo-web/changelog.gz
    file_info: {mode: 0644, mtime: "${MTIME}"}
scripts:
  preinstall: packaging/preinst
  postinstall: packaging/web/postinst
  preremove: packaging/web/prerm
  postremove: packaging/web/postrm
deb:
  compression: xz
  # The page is in the program of the package relevo.
  triggers:
    interest_noawait: [/usr/bin/relevo]
