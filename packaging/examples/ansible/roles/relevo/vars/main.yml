---
# What the role derives from the results of its tasks. Ansible evaluates each when it is used.

relevo_drop_in_name: 50-ansible.yaml
relevo_drop_in: "# Ansible writes this file from relevo_settings.\n{{ relevo_settings | to_nice_yaml(indent=2) }}"

# This host, from relevo_probe.
relevo_architecture: "{{ relevo_probe.stdout_lines[0] }}"
relevo_agent_stopped: "{{ relevo_probe.stdout_lines[1] in ['inactive', 'failed'] }}"
relevo_addresses: "{{ relevo_probe.stdout_lines[2].split() }}"
relevo_host_name: "{{ relevo_probe.stdout_lines[3] }}"
relevo_drop_in_differs: "{{ relevo_probe.stdout_lines[4].split() | first != relevo_drop_in | hash('sha1') }}"
relevo_dpkg_lines: "{{ relevo_probe.stdout_lines[5:] | reject('search', ' (not-installed|config-files)$') | list }}"
relevo_outdated: >-
  {{ (['relevo'] + relevo_packages + relevo_dpkg_lines | map('split') | map('first') | list) | unique
     | difference(relevo_dpkg_lines | map('split') | selectattr('1', 'eq', relevo_version | string)
                  | selectattr('2', 'eq', 'installed') | map('first') | list) | sort }}

# What the host needs that a task works on. With `serial`, that may be one of an earlier batch.
relevo_work: "{{ hostvars[relevo_turn | default(inventory_hostname)].relevo_needs }}"
relevo_apt_names: "{{ relevo_work.packages | map('regex_replace', '$', '=' ~ relevo_work.version) | map('quote') | join(' ') }}"
relevo_apt_files: "{{ relevo_work.files | map('regex_replace', '^', './') | map('quote') | join(' ') }}"

# `serial` runs the role once for each batch of hosts. What concerns the whole cluster waits for the last one.
relevo_surveyed: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('relevo_needs', 'defined') | map(attribute='inventory_hostname') | list }}"
relevo_last_batch: "{{ relevo_surveyed | length == ansible_play_hosts | length }}"

# This stands in for run_once, with which an unreachable delegate ends the play in spite of ignore_unreachable.
relevo_leads: "{{ inventory_hostname == relevo_reached[0] }}"

# All hosts of the cluster, from the facts of survey.yml. The unknown ones could not be asked, or cannot tell.
relevo_unknown: "{{ relevo_hosts | difference(relevo_members + relevo_outsiders) }}"
relevo_removed: "{{ relevo_selves | dict2items | selectattr('value.removed') | map(attribute='key') | list }}"
relevo_founders: "{{ [] if relevo_members else relevo_hosts[:1] }}"
relevo_joiners: "{{ relevo_reached | difference(relevo_members + relevo_founders) }}"
relevo_replaces: "{{ inventory_hostname in (relevo_replace.split(',') if relevo_replace is string else relevo_replace) }}"
relevo_init_args: "{{ ['--output', 'json', '--cluster', relevo_cluster, '--node', relevo_node] + (['--vip', relevo_vip] if relevo_vip else []) }}"
# Nothing is disturbed on such a host, so it needs no turn.
relevo_idle: "{{ inventory_hostname not in relevo_members or relevo_agent_stopped }}"

# Whether the running agent lacks settings that are in the files, from relevo_compared.
relevo_comparison: "{{ relevo_compared.stdout | default('{}', true) | from_json }}"
relevo_unapplied: "{{ (relevo_comparison.restart | default([]) + relevo_comparison.reload | default([])) | length > 0 }}"
