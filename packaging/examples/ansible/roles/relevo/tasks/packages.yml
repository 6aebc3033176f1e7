---
- name: Report the packages that would be installed
  ansible.builtin.debug:
    msg: "{{ relevo_outdated | join(', ') }} {{ relevo_version }} would be installed."
  changed_when: true
  when: ansible_check_mode and relevo_outdated | length > 0

- name: Install the packages
  when: relevo_work.packages | length > 0 and not ansible_check_mode
  vars:
    relevo_apt_cache: /var/cache/apt/archives/
  block:
    - name: Copy the packages
      ansible.builtin.copy:
        src: "{{ relevo_work.package_dir }}/{{ item }}"
        dest: "{{ relevo_apt_cache }}"
        mode: "0644"
      loop: "{{ relevo_work.files if relevo_work.package_dir else [] }}"

    # The module apt needs python3-apt, and cannot complete an installation that was interrupted.
    - name: Run apt-get
      ansible.builtin.shell: |
        set -e
        export DEBIAN_FRONTEND=noninteractive
        test -z "$(dpkg --audit)" || dpkg --configure --pending || true
        apt-get update --quiet || true
        {% if relevo_work.package_dir %}
        cd {{ relevo_apt_cache }}
        set -- {{ relevo_apt_files }}
        {% else %}
        set -- {{ relevo_apt_names }}
        {% endif %}
        apt-get install --quiet --yes -o DPkg::Lock::Timeout=600 -o DPkg::Options::=--force-confold "$@"
        {{ 'rm -f "$@"' if relevo_work.package_dir else '' }}
      changed_when: true
