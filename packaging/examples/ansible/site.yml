---
- name: A Kubernetes cluster that survives its master
  hosts: relevo
  become: true
  gather_facts: false
  roles: [relevo]
  vars:
    relevo_version: 1.0.0
    relevo_package_dir: ~/relevo/dist
    relevo_vip: 192.168.1.100
    relevo_settings:
      kubernetes: {services: all}
