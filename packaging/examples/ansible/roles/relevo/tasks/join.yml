---
- name: Let this host join
  when: inventory_hostname in relevo_joiners
  vars:
    relevo_listed: "{{ (relevo_roster.stdout | from_json).members | rejectattr('status', 'eq', 'left') | list }}"
    relevo_namesakes: "{{ relevo_listed | selectattr('node', 'eq', relevo_node) | list }}"
    relevo_takes_over: "{{ relevo_control_plane == 'units' and relevo_candidate | bool }}"
    # In a cluster of release 9 every host is a server, and no member is listed as one.
    relevo_has_ranks: "{{ relevo_listed | selectattr('server', 'defined') | list | length > 0 }}"
    relevo_name_lives: "{{ 'alive' in relevo_namesakes | map(attribute='status') }}"
  block:
    # Gossip needs some seconds to give a dead host up. One that stays alive is refused below.
    - name: List the members
      ansible.builtin.command: relevo members --output json
      delegate_to: "{{ relevo_contact }}"
      register: relevo_roster
      until: relevo_roster.attempts | default(0) >= 15 or (relevo_roster.rc == 0 and not (relevo_replaces and relevo_name_lives))
      retries: 15
      delay: 2
      check_mode: false
      changed_when: false

    - name: Refuse the name of a member
      ansible.builtin.fail:
        msg: >-
          The cluster has a member called {{ relevo_node }}, and {{ inventory_hostname }} does not have its keys.
          {{ 'That member is alive at ' ~ relevo_namesakes[0].address ~ ': switch it off, or set another relevo_node.'
             if relevo_name_lives else
             'If the old host is unplugged for good, replace it with `-e relevo_replace=' ~ inventory_hostname ~ '`.' }}
      when: relevo_name_lives or (relevo_namesakes | length > 0 and not relevo_replaces)

    - name: Wait for a master, since the dead host may have the newest data
      ansible.builtin.command: relevo status --output json
      delegate_to: "{{ relevo_contact }}"
      register: relevo_cluster_status
      vars:
        relevo_seen: "{{ relevo_cluster_status.stdout | default('{}', true) | from_json }}"
      until: relevo_seen.term | default(1) == 0 or (relevo_seen.master.api | default('') == 'ok' and 'state' not in relevo_seen.master)
      retries: 60
      delay: 5
      check_mode: false
      changed_when: false
      failed_when: false
      when: relevo_namesakes | length > 0

    - name: Report that this host would join
      ansible.builtin.debug:
        msg: "{{ relevo_node }} would {{ 'replace the member of that name' if relevo_namesakes else 'join' }}."
      changed_when: true
      when: ansible_check_mode

    - name: Join with a token
      when: not ansible_check_mode
      block:
        # relevo refuses --off while anything answers at the old address, and there that is the new card.
        - name: Create a token
          ansible.builtin.command:
            argv: >-
              {{ ['relevo', 'token', 'create', '--quiet', '--yes', '--ttl', '10m', '--replace' if relevo_namesakes else '--node', relevo_node]
                 + (['--server'] if relevo_takes_over | bool and relevo_has_ranks | bool else [])
                 + (['--off'] if relevo_namesakes and relevo_namesakes[0].address.split(':')[0] not in relevo_addresses else []) }}
          delegate_to: "{{ relevo_contact }}"
          register: relevo_token
          no_log: true
          changed_when: true
          failed_when: false

        - name: Report what becomes of the old host's services
          ansible.builtin.debug:
            msg: "{{ relevo_token.stderr_lines }}"
          when: relevo_token.rc | default(1) == 0 and relevo_token.stderr | length > 0

        - name: Run relevo join
          ansible.builtin.command:
            argv: >-
              {{ ['relevo', 'join', '-', '--yes', '--node', relevo_node]
                 + (['--candidate'] if relevo_takes_over | bool else [])
                 + relevo_listed | selectattr('status', 'eq', 'alive') | map(attribute='address')
                   | map('regex_replace', '^(.*):[0-9]+$', '--address=\g<1>') | list }}
            stdin: "{{ relevo_token.stdout }}"
          register: relevo_join
          no_log: true
          changed_when: true
          failed_when: false
          when: relevo_token.rc | default(1) == 0

        - name: Report why this host has not joined
          ansible.builtin.fail:
            msg: "{{ relevo_join.stderr | default(relevo_token.stderr) | default('relevo could not be run') }}"
          when: relevo_join.rc | default(1) != 0

        - name: Wait until the members hear this host
          ansible.builtin.command: relevo members --output json
          delegate_to: "{{ relevo_contact }}"
          register: relevo_heard
          until: >-
            relevo_heard.rc == 0
            and (relevo_heard.stdout | from_json).members | selectattr('node', 'eq', relevo_node) | selectattr('status', 'eq', 'alive')
            | list | length > 0
          retries: 60
          delay: 2
          changed_when: false

- name: Stop if a host has not joined
  ansible.builtin.import_tasks: all-well.yml
