---
- name: Stop after a failure
  ansible.builtin.import_tasks: all-well.yml

- name: Change the host whose turn it is
  when: inventory_hostname == relevo_turn
  block:
    - name: Wait until the cluster would survive its master
      ansible.builtin.command: relevo status --wait {{ relevo_wait | quote }}
      changed_when: false
      when: relevo_require_failover | bool

    - name: Upgrade
      when: relevo_outdated and not relevo_idle
      block:
        - name: Install
          ansible.builtin.import_tasks: packages.yml

        - name: Wait for the new agent
          ansible.builtin.import_tasks: recover.yml

    - name: Configure
      ansible.builtin.import_tasks: drop-in.yml

    - name: Ask what the settings need
      ansible.builtin.command: relevo config check --output json
      register: relevo_compared
      until: relevo_compared.rc != 0 or (relevo_compared.stdout | from_json).compared
      retries: 30
      delay: 2
      changed_when: false

    - name: Apply the settings
      when: relevo_unapplied
      block:
        - name: Reload or restart the agent
          ansible.builtin.systemd:
            name: relevo.service
            state: "{{ 'restarted' if relevo_comparison.restart else 'reloaded' }}"
            no_block: true

        - name: Wait until the agent runs with them
          ansible.builtin.command: relevo config check --output json
          register: relevo_applied
          vars:
            relevo_left: "{{ relevo_applied.stdout | default('{}', true) | from_json }}"
          until: relevo_left.compared | default(false) and not relevo_left.restart and not relevo_left.reload
          retries: 90
          delay: 2
          changed_when: false

        - name: Wait for the cluster
          ansible.builtin.import_tasks: recover.yml
