name: relevo-apps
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
  catalogue of applications for a relevo cluster
  Manifests and questions for Gitea, Syncthing, DokuWiki and others, which
  `relevo app install` and the web UI install. It has no program and no image.
depends:
  - relevo (>= ${VERSION})
contents:
  - src: packaging/apps/catalogue/*/*.yaml
    dst: /usr/share/relevo/apps
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/copyright
    dst: /usr/share/doc/relevo-apps/copyright
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: ${STAGE}/changelog.gz
    dst: /usr/share/doc/relevo-apps/changelog.gz
    file_info: {mode: 0644, mtime: "${MTIME}"}
scripts:
  preinstall: packaging/preinst
deb:
  compression: xz
