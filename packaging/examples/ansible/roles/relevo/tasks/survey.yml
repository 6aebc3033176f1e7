---
- name: Check the variables
  ansible.builtin.assert:
    that:
      - relevo_version is defined
      - inventory_hostname in relevo_hosts
      - relevo_control_plane in ['k3s', 'units']
      - relevo_settings is mapping
    fail_msg: "Set relevo_version, and put all hosts of the cluster into the group relevo. docs/ansible.md lists the variables."
    quiet: true

# vars/main.yml names the lines.
- name: Look at this host
  ansible.builtin.shell: |
    set -e
    dpkg --print-architecture
    systemctl show --property=ActiveState --value relevo.service
    hostname --all-ip-addresses
    hostname
    sha1sum /etc/relevo/relevo.d/{{ relevo_drop_in_name }} 2>/dev/null || echo none
    dpkg-query --show --showformat='${Package} ${Version} ${db:Status-Status}\n' relevo relevo-web relevo-apps relevo-cloudy 2>/dev/null || true
  register: relevo_probe
  check_mode: false
  changed_when: false

- name: Note which hosts take part in this run
  ansible.builtin.set_fact:
    relevo_reached: "{{ ansible_play_batch }}"

# Hosts outside --limit are asked too. Without the package, or with one before release 9, only the configuration can tell.
- name: Ask every host whether it is a member
  ansible.builtin.shell: |
    relevo members --self --output json
    code=$?
    [ $code = 2 ] || [ $code = 127 ] || exit $code
    [ -e /etc/relevo/relevo.yaml ] || exit 3
  delegate_to: "{{ item }}"
  loop: "{{ relevo_hosts | reject('in', ansible_play_hosts_all | difference(ansible_play_hosts)) | list }}"  # `difference` loses the order.
  register: relevo_survey
  ignore_unreachable: true
  check_mode: false
  changed_when: false
  failed_when: false
  when: relevo_leads

- name: Note the answers
  ansible.builtin.set_fact:
    relevo_members: "{{ relevo_answers | selectattr('rc', 'eq', 0) | map(attribute='item') | list }}"
    relevo_outsiders: "{{ relevo_answers | selectattr('rc', 'eq', 3) | map(attribute='item') | list }}"
    relevo_selves: "{{ dict(relevo_objects | map(attribute='item') | zip(relevo_objects | map(attribute='stdout') | map('from_json'))) }}"
    relevo_errors: "{{ dict(relevo_answers | map(attribute='item') | zip(relevo_answers | map(attribute='stderr', default=''))) }}"
  run_once: true  # noqa run-once
  vars:
    relevo_answers: "{{ relevo_survey.results | selectattr('rc', 'defined') | list }}"
    relevo_objects: "{{ relevo_answers | selectattr('stdout', 'defined') | selectattr('stdout', 'match', '{') | list }}"

- name: Note what this host needs
  ansible.builtin.set_fact:
    relevo_needs:
      node: "{{ relevo_node }}"
      idle: "{{ relevo_idle }}"
      version: "{{ relevo_version }}"
      packages: "{{ relevo_outdated }}"
      package_dir: "{{ relevo_package_dir | expanduser }}"
      # Only relevo has an architecture.
      files: >-
        {{ relevo_outdated | map('regex_replace', '$', '_' ~ relevo_version ~ '_all.deb')
           | map('regex_replace', '^(relevo_.*)all[.]deb$', '\g<1>' ~ relevo_architecture ~ '.deb') | list }}
      drop_in: "{{ relevo_drop_in }}"
      drop_in_differs: "{{ relevo_drop_in_differs }}"

- name: Refuse a host that cannot tell
  ansible.builtin.fail:
    msg: "{{ relevo_errors[inventory_hostname] | default('`relevo members --self` could not be run', true) }}"
  when: inventory_hostname in relevo_unknown

- name: Refuse hosts of different clusters
  ansible.builtin.fail:
    msg: "The hosts belong to different clusters: `sudo relevo members --self` on each tells to which."
  when: relevo_selves.values() | selectattr('member') | map(attribute='cluster_id') | unique | list | length > 1

- name: Refuse to create what may be a second cluster
  ansible.builtin.fail:
    msg: >-
      No member was reached, and {{ (relevo_unknown + relevo_removed) | join(', ') }} may know of a cluster, so none is created.
      Switch a member on. If there is no cluster, take those hosts out of the inventory.
  when: relevo_founders | length > 0 and (relevo_unknown + relevo_removed) | length > 0

- name: Refuse to create the cluster on another host than the first
  ansible.builtin.fail:
    msg: "A new cluster begins on {{ relevo_founders[0] }}, the first host of the inventory: include it in this run."
  when: relevo_founders | difference(relevo_surveyed) | length > 0

- name: Refuse a host that was removed
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} was removed from the cluster. Take it out of the inventory,
      or let it join again with `-e relevo_replace={{ inventory_hostname }}`.
  when: inventory_hostname in relevo_removed and not relevo_replaces

- name: Refuse a name that relevo does not accept
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} cannot be called "{{ relevo_node }}": a name has up to 63 of a-z, 0-9 and - (not at the ends).
      Add `relevo_node=NAME` to its line of the inventory.
  when: inventory_hostname in relevo_outsiders and relevo_node | string is not match('[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$')

- name: Refuse the name of another host
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} cannot be called {{ relevo_node }}, which is also the name of {{ relevo_twins | join(', ') }}.
      Add `relevo_node=NAME` to its line of the inventory.
  vars:
    relevo_twins: >-
      {{ (relevo_outsiders | select('in', relevo_surveyed) | map('extract', hostvars)
          | selectattr('relevo_needs.node', 'eq', relevo_needs.node) | map(attribute='inventory_hostname') | list
          + relevo_selves | dict2items | selectattr('value.member') | selectattr('value.node', 'eq', relevo_node | string) | map(attribute='key') | list)
         | reject('eq', inventory_hostname) | list }}
  when: inventory_hostname in relevo_outsiders and relevo_twins | length > 0

- name: Refuse a role for a host that the new cluster will not have
  ansible.builtin.fail:
    msg: "relevo_k3s_args names {{ relevo_strangers | join(', ') }}, but the hosts are called {{ relevo_names | join(', ') }}: use these names there."
  vars:
    relevo_names: "{{ relevo_surveyed | map('extract', hostvars) | map(attribute='relevo_needs.node') | map('string') | list }}"
    relevo_strangers: >-
      {{ relevo_k3s_args | join(' ') | regex_findall('--(?:master|standby|worker|voter)[= ]([^ ]+)') | join(',')
         | lower | replace('.local', '') | split(',') | select | reject('in', relevo_names) | list }}
  when: relevo_leads and not relevo_members and not relevo_hosts | difference(relevo_surveyed) and relevo_strangers | length > 0

- name: Stop after a refusal
  ansible.builtin.import_tasks: all-well.yml

# Without that host, each wait for the cluster could last for all of relevo_wait.
- name: Refuse to go on without a host
  ansible.builtin.fail:
    msg: >-
      Nothing was changed, because {{ relevo_missing | join(', ') }} did not answer: switch it on;
      or boot a new host under that name, and then run with `-e relevo_replace={{ relevo_missing | join(',') }}`;
      or leave it out with `--limit '!{{ relevo_missing | join(',!') }}'`.
  run_once: true  # noqa run-once
  vars:
    relevo_missing: "{{ ansible_play_hosts_all | difference(ansible_play_hosts) | sort }}"
  when: relevo_missing | length > 0 and relevo_require_failover | bool
