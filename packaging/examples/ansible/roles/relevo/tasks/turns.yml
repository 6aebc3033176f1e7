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

- name: Give each host its turn
  when: relevo_last_batch
  vars:
    relevo_waiting: >-
      {{ ansible_play_hosts | map('extract', hostvars) | selectattr('relevo_needs_turn', 'defined') | selectattr('relevo_needs_turn')
         | map(attribute='inventory_hostname') | list }}
  block:
    - name: Ask those hosts for their roles
      ansible.builtin.command: relevo status --output json
      delegate_to: "{{ item }}"
      loop: "{{ relevo_waiting }}"
      register: relevo_asked
      changed_when: false
      failed_when: false
      when: relevo_leads

    - name: Put the hosts in order, the master last
      ansible.builtin.set_fact:
        relevo_order: "{{ relevo_waiting | reject('in', relevo_masters) | list + relevo_masters }}"
      run_once: true  # noqa run-once
      vars:
        relevo_masters: >-
          {{ relevo_asked.results | default([]) | selectattr('stdout', 'search', '"role": *"master"') | map(attribute='item') | list }}

    - name: Change one host at a time
      ansible.builtin.include_tasks: turn.yml
      loop: "{{ relevo_order | default([]) }}"
      loop_control:
        loop_var: relevo_turn
