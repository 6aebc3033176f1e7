---
# Ansible goes on with the other hosts after one has failed. Here that could take the cluster's last standby.
- name: Check that no host has failed
  ansible.builtin.assert:
    that: not relevo_reached | difference(ansible_play_batch)
    fail_msg: "Stopped because of {{ relevo_reached | difference(ansible_play_batch) | join(', ') }}. Correct that, and run the playbook again."
    quiet: true
  run_once: true  # noqa run-once
