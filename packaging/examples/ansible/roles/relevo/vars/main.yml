---
# What the role derives from the results of its tasks. Ansible evaluates each when it is used.

relevo_drop_in_name: 50-ansible.yaml
relevo_drop_in: "# Ansible writes this file from relevo_settings.\n{{ relevo_settings | to_nice_yaml(indent=2) }}"

# This host, from relevo_probe.
relevo_architecture: "{{ relevo_probe.stdout_lines[0] }}"
relevo_agent_stopped: "{{ relevo_probe.stdout_lines[1] in ['inactive', 'failed'] }}"
relevo_addresses: "{{ relevo_probe.stdout_lines[2].split() }}"
relevo_drop_in_differs: "{{ relevo_probe.stdout_lines[3].split() | first != relevo_drop_in | hash('sha1') }}"
relevo_dpkg_lines: "{{ relevo_probe.stdout_lines[4:] | reject('search', ' (not-installed|config-files)$') | list }}"
relevo_outdated: >-
  {{ (['relevo'] + relevo_packages + relevo_dpkg_lines | map('split') | map('first') | list) | unique
     | difference(relevo_dpkg_lines | map('split') | selectattr('1', 'eq', relevo_version | string)
                  | selectattr('2', 'eq', 'installed') | map('first') | list) }}

# This stands in for run_once, with which an unreachable delegate ends the play in spite of ignore_unreachable.
relevo_leads: "{{ inventory_hostname == relevo_reached[0] }}"

# All hosts of the cluster, from the facts of survey.yml. The unknown ones could not be asked, or cannot tell.
relevo_unknown: "{{ relevo_hosts | difference(relevo_members + relevo_outsiders) }}"
relevo_removed: "{{ relevo_selves | dict2items | selectattr('value.removed') | map(attribute='key') | list }}"
relevo_founders: "{{ [] if relevo_members else relevo_hosts[:1] }}"
relevo_joiners: "{{ relevo_reached | difference(relevo_members + relevo_founders) }}"
relevo_replaces: "{{ inventory_hostname in (relevo_replace.split(',') if relevo_replace is string else relevo_replace) }}"
# Nothing is disturbed on such a host, so it needs no turn.
relevo_idle: "{{ inventory_hostname not in relevo_members or relevo_agent_stopped }}"

# Whether the running agent lacks settings that are in the files, from relevo_compared.
relevo_comparison: "{{ relevo_compared.stdout | default('{}', true) | from_json }}"
relevo_unapplied: "{{ (relevo_comparison.restart | default([]) + relevo_comparison.reload | default([])) | length > 0 }}"
