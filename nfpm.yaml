name: relevo
arch: ${ARCH}
platform: linux
version: "${VERSION}"
version_schema: none # or nfpm rewrites it here, and not in dependencies
section: admin
priority: optional
maintainer: ${MAINTAINER}
homepage: ${HOMEPAGE}
mtime: ${MTIME}
description: |
  survives the loss of a cluster's only Kubernetes master
  One package on every Raspberry Pi: agents find each other by mDNS, gossip with
  Serf, vote on who is the master, keep a copy of its datastore, and start the
  control plane on a standby when the master is lost.
depends:
  - adduser
  - systemd
recommends:
  - avahi-daemon
  - ca-certificates
suggests:
  - relevo-apps
contents:
  - src: ${BIN}
    dst: /usr/bin/relevo
    file_info: {mode: 0755, mtime: "${MTIME}"}
  - src: systemd/relevo.service
    dst: /usr/lib/systemd/system/relevo.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-firstboot.service
    dst: /usr/lib/systemd/system/relevo-firstboot.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-kubeadm.service
    dst: /usr/lib/systemd/system/relevo-kubeadm.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-kubeadm.path
    dst: /usr/lib/systemd/system/relevo-kubeadm.path
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-kubeadm-guard.service
    dst: /usr/lib/systemd/system/relevo-kubeadm-guard.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-lease-watch.service
    dst: /usr/lib/systemd/system/relevo-lease-watch.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-worker.service
    dst: /usr/lib/systemd/system/relevo-worker.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  # It has to start at boot even if relevo.service is disabled.
  - src: ../relevo-worker.service
    dst: /usr/lib/systemd/system/multi-user.target.wants/relevo-worker.service
    type: symlink
    file_info: {mode: 0777, mtime: "${MTIME}"}
  - src: systemd/relevo-log.path
    dst: /usr/lib/systemd/system/relevo-log.path
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-log.service
    dst: /usr/lib/systemd/system/relevo-log.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-packet.socket
    dst: /usr/lib/systemd/system/relevo-packet.socket
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-packet@.service
    dst: /usr/lib/systemd/system/relevo-packet@.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-step@.service
    dst: /usr/lib/systemd/system/relevo-step@.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-late-step@.service
    dst: /usr/lib/systemd/system/relevo-late-step@.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-volumes.service
    dst: /usr/lib/systemd/system/relevo-volumes.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: ../relevo-volumes.service
    dst: /usr/lib/systemd/system/sysinit.target.wants/relevo-volumes.service
    type: symlink
    file_info: {mode: 0777, mtime: "${MTIME}"}
  - src: systemd/relevo-volumes@.service
    dst: /usr/lib/systemd/system/relevo-volumes@.service
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: systemd/relevo-disk@.target
    dst: /usr/lib/systemd/system/relevo-disk@.target
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/generator
    dst: /usr/lib/systemd/system-generators/relevo-generator
    file_info: {mode: 0755, mtime: "${MTIME}"}
  - src: systemd/relevo.tmpfiles
    dst: /usr/lib/tmpfiles.d/relevo.conf
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/needrestart.conf
    dst: /etc/needrestart/conf.d/relevo.conf
    type: config
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/kernel-hook
    dst: /etc/kernel/postinst.d/relevo
    type: config
    file_info: {mode: 0755, mtime: "${MTIME}"}
  - src: agent/config/reference.yaml
    dst: /usr/share/doc/relevo/examples/relevo.yaml
    file_info: {mode: 0644, mtime: "${MTIME}"}
  # README.md, the man page and many messages name them.
  - src: docs/*.md
    dst: /usr/share/doc/relevo/docs
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: docs/reference/*.md
    dst: /usr/share/doc/relevo/docs/reference
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: docs/dev/benchmarks.md
    dst: /usr/share/doc/relevo/docs/dev/benchmarks.md
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: docs/{alerts,grafana,kubernetes}/*
    dst: /usr/share/doc/relevo/docs
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - dst: /etc/relevo/services.d
    type: dir
    file_info: {mode: 0755, mtime: "${MTIME}"}
  - src: packaging/examples/hooks/mail
    dst: /usr/share/doc/relevo/examples/hooks/mail
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/examples/hooks/ntfy
    dst: /usr/share/doc/relevo/examples/hooks/ntfy
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/examples/hooks/haproxy
    dst: /usr/share/doc/relevo/examples/hooks/haproxy
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/examples/hooks/restic
    dst: /usr/share/doc/relevo/examples/hooks/restic
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/examples/hooks/led
    dst: /usr/share/doc/relevo/examples/hooks/led
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/examples/ansible/
    dst: /usr/share/doc/relevo/examples/ansible
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: CHANGELOG.md
    dst: /usr/share/doc/relevo/CHANGELOG.md
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: README.md
    dst: /usr/share/doc/relevo/README.md
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/lintian-overrides
    dst: /usr/share/lintian/overrides/relevo
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: packaging/copyright
    dst: /usr/share/doc/relevo/copyright
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: ${BIN}-notices.gz
    dst: /usr/share/doc/relevo/third-party-notices.gz
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: ${STAGE}/changelog.gz
    dst: /usr/share/doc/relevo/changelog.gz
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: ${STAGE}/relevo.1.gz
    dst: /usr/share/man/man1/relevo.1.gz
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: ${STAGE}/bash-completion
    dst: /usr/share/bash-completion/completions/relevo
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: ${STAGE}/zsh-completion
    dst: /usr/share/zsh/vendor-completions/_relevo
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - src: ${STAGE}/fish-completion
    dst: /usr/share/fish/vendor_completions.d/relevo.fish
    file_info: {mode: 0644, mtime: "${MTIME}"}
  - dst: /etc/relevo
    type: dir
    file_info: {mode: 0750, mtime: "${MTIME}"}
  - dst: /etc/relevo/relevo.d
    type: dir
    file_info: {mode: 0755, mtime: "${MTIME}"}
  - dst: /etc/relevo/hooks.d
    type: dir
    file_info: {mode: 0755, mtime: "${MTIME}"}
scripts:
  preinstall: packaging/preinst
  postinstall: packaging/postinst
  preremove: packaging/prerm
  postremove: packaging/postrm
deb:
  compression: ${COMPRESSION}
  # relevo-web and the others are for all architectures, and do with a relevo of any.
  fields: {Multi-Arch: foreign}
