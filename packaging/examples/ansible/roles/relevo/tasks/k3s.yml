---
- name: Deploy k3s from one member
  when: relevo_leads
  delegate_to: "{{ relevo_contact }}"
  vars:
    relevo_deploy: "{{ ['relevo', 'deploy', 'k3s', '--output', 'json'] + (['--vip', relevo_vip] if relevo_vip else []) + relevo_k3s_args }}"
  block:
    - name: Wait for the deployment of an interrupted run
      ansible.builtin.import_tasks: k3s-wait.yml

    # It is refused for a moment while the master changes.
    - name: Plan the deployment
      ansible.builtin.command:
        argv: "{{ relevo_deploy + ['--dry-run'] }}"
      register: relevo_plan
      until: relevo_plan.rc in [0, 2]
      retries: 6
      delay: 5
      check_mode: false
      changed_when: ansible_check_mode and relevo_plan.rc == 0 and (relevo_plan.stdout | from_json).steps | length > 0
      ignore_errors: true
      when: not (ansible_check_mode and relevo_outsiders | intersect(ansible_play_hosts))

    - name: Report why the deployment is refused
      ansible.builtin.fail:
        msg: >-
          {{ (relevo_plan.stdout | default('{}', true) | from_json).obstacles | default([relevo_plan.stderr]) | join('; ') }}.
          The role passes relevo_vip as --vip, and then relevo_k3s_args, which need the names that `relevo members` shows.
      when: relevo_plan.rc | default(0) != 0

    - name: Carry the plan out
      when: not ansible_check_mode and (relevo_plan.stdout | from_json).steps | default([], true) | length > 0
      block:
        # The deployment may reboot this host, and then goes on without the command.
        - name: Run relevo deploy k3s
          ansible.builtin.command:
            argv: "{{ relevo_deploy + ['--yes'] }}"
          register: relevo_deployed
          ignore_unreachable: true
          changed_when: true
          failed_when: false

        - name: Follow a deployment that has lost its command
          when: relevo_deployed.rc | default(1) not in [0, 3]
          block:
            - name: Wait for the host
              ansible.builtin.wait_for_connection:
                delay: 30

            - name: Wait for the end
              ansible.builtin.import_tasks: k3s-wait.yml

            - name: Ask what is still missing
              ansible.builtin.command:
                argv: "{{ relevo_deploy + ['--dry-run'] }}"
              register: relevo_rest
              changed_when: false
              failed_when: false

            - name: Report why the deployment has failed
              ansible.builtin.fail:
                msg:
                  - "{{ relevo_deployed.stderr | default('') }}"
                  - "{{ (relevo_job.stdout | from_json).job.error | default('') }}"
              when: relevo_rest.rc != 0 or (relevo_rest.stdout | from_json).steps | default([], true) | length > 0

        - name: Report the warnings of the deployment
          ansible.builtin.debug:
            msg: "{{ (relevo_deployed.stdout | from_json).warnings | default(relevo_deployed.stderr_lines) }}"
          when: relevo_deployed.rc | default(1) == 3
