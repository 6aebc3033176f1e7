---
# An earlier run may have been interrupted between writing the settings and applying them.
- name: Compare the settings with those of the running agent
  ansible.builtin.command: relevo config check --output json
  register: relevo_compared
  check_mode: false
  changed_when: ansible_check_mode and relevo_unapplied
  failed_when: false
  when: not relevo_outdated or relevo_idle

- name: Note whether this host needs a turn
  ansible.builtin.set_fact:
    relevo_needs_turn: >-
      {{ not ansible_check_mode and (relevo_unapplied or not relevo_idle and (relevo_outdated | length > 0 or relevo_drop_in_differs)) }}

- name: Ask for this host's role
  ansible.builtin.command: relevo status --output json
  register: relevo_before
  changed_when: false
  failed_when: false
  when: relevo_needs_turn

- name: Put the hosts in order, the master last
  ansible.builtin.set_fact:
    relevo_order: "{{ relevo_waiting | difference(relevo_masters) + relevo_masters }}"
  run_once: true  # noqa run-once
  vars:
    relevo_states: "{{ ansible_play_batch | map('extract', hostvars) | selectattr('relevo_needs_turn') | list }}"
    relevo_waiting: "{{ relevo_states | map(attribute='inventory_hostname') | list }}"
    relevo_masters: >-
      {{ relevo_states | selectattr('relevo_before.stdout', 'search', '"role": *"master"') | map(attribute='inventory_hostname') | list }}

- name: Change one host at a time
  ansible.builtin.include_tasks: turn.yml
  loop: "{{ relevo_order }}"
  loop_control:
    loop_var: relevo_turn
