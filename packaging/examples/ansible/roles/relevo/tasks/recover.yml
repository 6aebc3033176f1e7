---
# Another standby may be enough for the cluster, but its turn could be the next.
- name: Wait until the cluster would survive its master, and this standby is ready again
  ansible.builtin.command: relevo status --wait {{ relevo_wait | quote }} --output json
  register: relevo_after
  vars:
    relevo_was: "{{ relevo_before.stdout | default('{}', true) | from_json }}"
    relevo_was_ready: "{{ relevo_was.standbys | default([], true) | selectattr('ready') | selectattr('node', 'eq', relevo_was.node) | list }}"
    relevo_unready: "{{ (relevo_after.stdout | from_json).standbys | default([], true) | rejectattr('ready') | map(attribute='node') | list }}"
  until: relevo_after.rc != 0 or not relevo_was_ready or relevo_was.node not in relevo_unready
  retries: 150
  delay: 2
  changed_when: false
  when: relevo_require_failover | bool
