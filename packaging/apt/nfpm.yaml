name: relevo-archive-keyring
arch: all
platform: linux
version: "${VERSION}"
version_schema: none # or nfpm rewrites it here, and not in dependencies
section: misc
priority: optional
maintainer: ${MAINTAINER}
homepage: ${HOMEPAGE}
mtime: ${MTIME}
description: |
  key and address of an apt repository with relevo
  Lets apt install and upgrade relevo from the repository that this package
  came from. The key is trusted for that repository alone.
contents:
  - src: ${STAGE}/keyring.gpg
    dst: /usr/share/keyrings/relevo-archive-keyring.gpg
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: ${STAGE}/relevo.sources
    dst: /etc/apt/sources.list.d/relevo.sources
    type: config
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/apt/lintian-overrides
    dst: /usr/share/lintian/overrides/relevo-archive-keyring
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/copyright
    dst: /usr/share/doc/relevo-archive-keyring/copyright
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: ${STAGE}/changelog.gz
    dst: /usr/share/doc/relevo-archive-keyring/changelog.gz
    file_info: {mode: 0644, mtime: "${MTIME}"}
scripts:
  postremove: packaging/apt/postrm
deb:
  compression: xz
