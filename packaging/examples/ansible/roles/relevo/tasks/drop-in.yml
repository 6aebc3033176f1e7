---
- name: Write the settings
  ansible.builtin.copy:
    content: "{{ relevo_work.drop_in }}"
    dest: /etc/relevo/relevo.d/{{ relevo_drop_in_name }}
    owner: root
    group: root
    mode: "0644"
    validate: relevo config check --drop-in {{ relevo_drop_in_name }}=%s
  when: relevo_work.drop_in_differs
