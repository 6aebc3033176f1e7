---
- name: Report the packages that would be installed
  ansible.builtin.debug:
    msg: "{{ relevo_outdated | join(', ') }} {{ relevo_version }} would be installed."
  changed_when: true
  when: ansible_check_mode and relevo_outdated

- name: Install the packages
  when: relevo_outdated and not ansible_check_mode
  vars:
    # Only relevo has an architecture.
    relevo_files: >-
      {{ relevo_outdated | map('regex_replace', '$', '_' ~ relevo_version ~ '_all.deb')
         | map('regex_replace', '^(relevo_.*)all[.]deb$', '\g<1>' ~ relevo_architecture ~ '.deb') | list }}
    relevo_apt_cache: /var/cache/apt/archives/
  block:
    - name: Copy the packages
      ansible.builtin.copy:
        src: "{{ relevo_package_dir | expanduser }}/{{ item }}"
        dest: "{{ relevo_apt_cache }}"
        mode: "0644"
      loop: "{{ relevo_files if relevo_package_dir else [] }}"

    # The module apt needs python3-apt, and cannot complete an installation that was interrupted.
    - name: Run apt-get
      ansible.builtin.shell: |
        set -e
        export DEBIAN_FRONTEND=noninteractive
        test -z "$(dpkg --audit)" || dpkg --configure --pending || true
        apt-get update --quiet || true
        {% if relevo_package_dir %}
        cd {{ relevo_apt_cache }}
        set -- {{ relevo_files | map('regex_replace', '^', './') | map('quote') | join(' ') }}
        {% else %}
        set -- {{ relevo_outdated | map('regex_replace', '$', '=' ~ relevo_version) | map('quote') | join(' ') }}
        {% endif %}
        apt-get install --quiet --yes -o DPkg::Lock::Timeout=600 -o DPkg::Options::=--force-confold "$@"
        {{ 'rm -f "$@"' if relevo_package_dir else '' }}
      changed_when: true
