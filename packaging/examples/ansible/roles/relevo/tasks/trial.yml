---
# Only relevo knows what it would refuse. So it is asked before anything changes, also with --check: the program is
# taken from the package, and works on a copy of the configuration.
- name: Try the packages, the settings and the creation of the cluster
  when: relevo_outdated | length > 0 or relevo_drop_in_differs or inventory_hostname in relevo_founders
  check_mode: false
  diff: false
  vars:
    relevo_trial: /var/cache/relevo-ansible
    relevo_vip_address: "{{ relevo_vip.split('/')[0] | quote }}"
  block:
    - name: Create a directory for the trial
      ansible.builtin.shell: |
        set -e
        rm -rf {{ relevo_trial }}
        mkdir --mode 700 {{ relevo_trial }} {{ relevo_trial }}/relevo.d
      changed_when: false

    - name: Copy the packages for the trial
      ansible.builtin.copy:
        src: "{{ relevo_work.package_dir }}/{{ item }}"
        dest: "{{ relevo_trial }}/"
        mode: "0644"
      loop: "{{ relevo_work.files if relevo_work.package_dir else [] }}"
      changed_when: false

    - name: Copy the settings for the trial
      ansible.builtin.copy:
        content: "{{ relevo_work.drop_in }}"
        dest: "{{ relevo_trial }}/relevo.d/{{ relevo_drop_in_name }}"
        mode: "0644"
      changed_when: false

    - name: Ask apt and relevo whether they would refuse
      ansible.builtin.shell: |
        set -e
        cd {{ relevo_trial }}
        PATH=$PWD/package/usr/bin:$PATH

        {% if relevo_work.packages %}
        try_packages() {
          {% if not relevo_work.package_dir %}
          apt-get download --quiet {{ relevo_apt_names }} &&
          {% endif %}
          apt-get install --simulate --quiet --yes {{ relevo_apt_files }}
        }
        try_packages >/dev/null 2>&1 || { apt-get update --quiet >&2 || true; try_packages; }
        {% endif %}
        {% if 'relevo' in relevo_work.packages %}
        dpkg-deb --extract relevo_*.deb package
        {% endif %}

        relevo config check --drop-in {{ relevo_drop_in_name }}=relevo.d/{{ relevo_drop_in_name }}
        {% if relevo_control_plane == 'k3s' %}
        relevo deploy k3s {{ relevo_k3s_args | map('quote') | join(' ') }} --help >/dev/null
        {% endif %}

        {% if inventory_hostname in relevo_founders %}
        # With another configuration and without --yes, init starts nothing, and leaves the files of Kubernetes alone.
        [ ! -e /etc/relevo/relevo.yaml ] || cp /etc/relevo/relevo.yaml .
        for file in /etc/relevo/relevo.d/*; do
          [ ! -f "$file" ] || [ -e "relevo.d/${file##*/}" ] || cp "$file" relevo.d
        done
        echo "{data_dir: $PWD/data, peer: {pki_dir: $PWD/pki}, gossip: {key_file: $PWD/gossip.key}}" >'relevo.d/~trial.yaml'
        relevo init --config relevo.yaml --data-dir data --pki-dir pki --gossip-key-file gossip.key {{ relevo_init_args | map('quote') | join(' ') }} \
          >init.log 2>&1 || { cat init.log >&2; exit 1; }

        {% if relevo_control_plane == 'k3s' and relevo_vip and relevo_vip != 'none' %}
        # On a host without Kubernetes, init leaves the virtual IP to `relevo deploy k3s`, which needs a cluster.
        if ! relevo config show relevo.yaml --output json | grep -q '"candidate[.]vip[.]address"'; then
          refuse() { echo relevo_vip: {{ relevo_vip_address }} "$1: set it to an unused address of the hosts' network" >&2; exit 1; }
          route=$(ip -4 -oneline route get {{ relevo_vip_address }}) || refuse 'cannot be reached from this host'
          case $route in *' via '* | broadcast*) refuse 'is no address for a host in this network' ;; esac
          ! ping -c 1 -W 2 {{ relevo_vip_address }} >/dev/null 2>&1 || refuse 'is in use'
        fi
        {% endif %}
        {% endif %}
      register: relevo_tried
      changed_when: false
      failed_when: false

    - name: Report the refusal
      ansible.builtin.fail:
        msg: "{{ relevo_tried.stderr | default(relevo_tried.stdout, true) | default(relevo_tried.msg, true) }}"
      when: relevo_tried.rc | default(1) != 0

  always:
    - name: Remove the directory of the trial
      ansible.builtin.file:
        path: "{{ relevo_trial }}"
        state: absent
      changed_when: false
