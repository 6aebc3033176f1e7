---
# docs/ansible.md describes these. relevo_version has no default.
relevo_package_dir: ""
relevo_packages: [relevo]
relevo_settings: {}

relevo_hosts: "{{ groups['relevo'] | default([]) }}"
relevo_cluster: home
relevo_node: "{{ (relevo_host_name if inventory_hostname is match('[0-9.]+$|.*:') else inventory_hostname).split('.')[0] | lower }}"
relevo_vip: ""

relevo_control_plane: k3s
relevo_k3s_args: []
relevo_candidate: true

relevo_replace: ""
relevo_wait: 5m
relevo_require_failover: true
