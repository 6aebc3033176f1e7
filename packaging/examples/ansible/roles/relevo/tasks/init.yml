---
- name: Stop after a failure
  ansible.builtin.import_tasks: all-well.yml

# With JSON it creates no token.
- name: Create the cluster on the first host
  ansible.builtin.command:
    argv: "{{ ['relevo', 'init', '--yes'] + relevo_init_args }}"
  changed_when: true
  when: inventory_hostname in relevo_founders and not ansible_check_mode
