---
- name: Wait until no deployment runs
  ansible.builtin.command: relevo deploy status --output json
  register: relevo_job
  until: relevo_job.rc in [0, 3] and (relevo_job.stdout | from_json).job.state | default('') != 'running'
  retries: 720
  delay: 5
  check_mode: false
  changed_when: false
  failed_when: relevo_job.rc not in [0, 3]
