---
- name: Stop after a failure
  ansible.builtin.import_tasks: all-well.yml

# The first host of this batch acts for those of earlier batches.
- name: Change the host whose turn it is
  when: inventory_hostname == (relevo_turn if relevo_turn in relevo_reached else relevo_reached[0])
  delegate_to: "{{ relevo_turn }}"
  block:
    - name: Wait until the cluster would survive its master
      ansible.builtin.command: relevo status --wait {{ relevo_wait | quote }} --output json
      register: relevo_before
      changed_when: false
      when: relevo_require_failover | bool

    - name: Upgrade
      when: relevo_work.packages | length > 0 and not relevo_work.idle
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
