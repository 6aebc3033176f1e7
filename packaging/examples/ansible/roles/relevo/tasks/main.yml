---
- name: Look at the hosts
  ansible.builtin.import_tasks: survey.yml

- name: Try the changes
  ansible.builtin.import_tasks: trial.yml

- name: Stop after a refusal
  ansible.builtin.import_tasks: all-well.yml

- name: Prepare the hosts on which no agent works
  when: relevo_idle or ansible_check_mode
  block:
    - name: Install
      ansible.builtin.import_tasks: packages.yml

    - name: Configure
      ansible.builtin.import_tasks: drop-in.yml

# An agent counts as started only when it has found the others, so nothing waits for the unit.
- name: Start the agent of a member
  ansible.builtin.systemd:
    name: relevo.service
    state: started
    enabled: true
    no_block: true
  when:
    - inventory_hostname in relevo_members and relevo_agent_stopped
    - not (ansible_check_mode and relevo_outdated)

- name: Create the cluster
  ansible.builtin.include_tasks: init.yml
  when: relevo_founders | length > 0

- name: Report the hosts that would join a new cluster
  ansible.builtin.debug:
    msg: "{{ relevo_node }} would {{ 'create' if inventory_hostname in relevo_founders else 'join' }} the cluster {{ relevo_cluster }}."
  changed_when: true
  when: ansible_check_mode and not relevo_members

- name: Complete the cluster
  when: relevo_members | length > 0 or not ansible_check_mode
  block:
    - name: Stop after a failure
      ansible.builtin.import_tasks: all-well.yml

    - name: Ask the members for the status
      ansible.builtin.command: relevo status --output json
      delegate_to: "{{ item }}"
      loop: "{{ relevo_members + relevo_founders }}"
      register: relevo_statuses
      ignore_unreachable: true
      check_mode: false
      changed_when: false
      failed_when: false
      when: relevo_leads and (relevo_joiners | length > 0 or relevo_control_plane == 'k3s')

    # Only a candidate may do that, or the host of `relevo init`, which comes first in the inventory.
    - name: Choose the member that creates tokens and deploys, if possible one with a quorum
      ansible.builtin.set_fact:
        relevo_contact: >-
          {{ ((relevo_candidates | select('in', relevo_quorate) | list + relevo_candidates) | map(attribute='item') | list
              + relevo_members + relevo_founders) | first }}
        relevo_had_master: "{{ relevo_quorate | map(attribute='stdout') | map('from_json') | selectattr('term') | list | length > 0 }}"
      run_once: true  # noqa run-once
      vars:
        relevo_told: "{{ relevo_statuses.results | selectattr('stdout', 'defined') | list }}"
        relevo_quorate: >-
          {{ relevo_told | selectattr('stdout', 'search', '"have_quorum": *true') | list }}
        relevo_candidates: >-
          {{ relevo_told | selectattr('stdout', 'search', '"role": *"(master|standby)"') | list }}

    - name: Add hosts
      ansible.builtin.include_tasks: join.yml
      when: relevo_joiners | length > 0

    # Until there is a master, a host that is no member may have the k3s server, and a new one would be a second cluster.
    - name: Deploy k3s
      ansible.builtin.include_tasks: k3s.yml
      when:
        - relevo_control_plane == 'k3s' and relevo_last_batch
        - relevo_had_master or not relevo_hosts | difference(relevo_members + relevo_reached)

    - name: Upgrade and configure the running agents
      ansible.builtin.import_tasks: turns.yml

- name: Stop after a failure
  ansible.builtin.import_tasks: all-well.yml

- name: Wait until the cluster would survive its master
  ansible.builtin.command: relevo status --wait {{ relevo_wait | quote }}
  run_once: true  # noqa run-once
  register: relevo_survival
  changed_when: false
  failed_when: false
  when:
    - relevo_require_failover | bool and relevo_last_batch
    - not relevo_outsiders | difference(relevo_reached)

- name: Report a cluster that would not survive its master
  ansible.builtin.fail:
    msg: >-
      After {{ relevo_wait }} the cluster would still not survive its master: `sudo relevo status` on {{ inventory_hostname }} tells why,
      and `-e relevo_replace=HOST` lets a new host take the place of a dead one.
  run_once: true  # noqa run-once
  when: relevo_survival.rc | default(0) != 0
