# Installs tidegate on all gateways, with the files of shared/ and sites/NAME/ as /etc/tidegate. See docs/fleet.md.
#
#   ansible-playbook -i inventory.ini --ask-become-pass playbook.yml
#
# The gateways need Debian or a system that is based on it, with systemd. Variables, for the inventory or for -e:
#
#   tidegate_package            the package
#   tidegate_test_bridge=false  skips `tidegate bridge test`, for a site without its uplink
#   tidegate_overwrite=true     also replaces and removes files that somebody has made or changed on the gateway
- name: Collect the files of all sites, before any gateway is touched
  hosts: gateways
  gather_facts: false
  any_errors_fatal: true
  vars:
    site: "sites/{{ inventory_hostname }}"
    # Hidden files are those of editors and of version control.
    list_files: find -L . -type f ! -path '*/.*' | cut -c 3- | LC_ALL=C sort
  tasks:
    - name: Look for the site's directory
      ansible.builtin.assert:
        that: (playbook_dir ~ '/' ~ site ~ '/tidegate.toml') is file
        fail_msg: "{{ site }}/tidegate.toml is missing. Make the site's directory with the loop in docs/fleet.md."
        quiet: true

    - name: List the files
      ansible.builtin.set_fact:
        tidegate_shared_files: "{{ lookup('ansible.builtin.pipe', 'cd shared && ' ~ list_files).splitlines() }}"
        tidegate_site_files: "{{ lookup('ansible.builtin.pipe', 'cd ' ~ (site | quote) ~ ' && ' ~ list_files).splitlines() }}"

    - name: Let no site's copy hide a shared file
      vars:
        copies: "{{ tidegate_site_files | intersect(tidegate_shared_files) }}"
      ansible.builtin.assert:
        that: copies | length == 0
        fail_msg: "Both shared/ and {{ site }}/ have {{ copies | join(', ') }}. Delete or rename the site's copy."
        quiet: true

- name: Roll out to one site, and then to five at a time
  hosts: gateways
  serial: [1, 5]
  any_errors_fatal: true
  become: true
  gather_facts: false
  vars:
    upload: /var/cache/tidegate-rollout
  tasks:
    # Otherwise cloud-init restores the image's host name at each boot.
    - name: Look for cloud-init
      ansible.builtin.stat:
        path: /etc/cloud/cloud.cfg.d
      register: cloud_init

    - name: Keep cloud-init from changing the host name
      ansible.builtin.copy:
        content: "preserve_hostname: true\n"
        dest: /etc/cloud/cloud.cfg.d/99-preserve-hostname.cfg
        mode: "0644"
      when: cloud_init.stat.exists

    # Devices find the gateway under the names in its certificate.
    - name: Give the gateway its name
      ansible.builtin.hostname:
        name: "{{ inventory_hostname }}"

    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ tidegate_package }}"
        dest: /var/cache/tidegate.deb
        mode: "0644"

    # A new package restarts a running gateway.
    - name: Install the package
      ansible.builtin.apt:
        deb: /var/cache/tidegate.deb

    - name: Make a directory for the upload, which only root can open
      ansible.builtin.file:
        path: "{{ upload }}"
        state: directory
        mode: "0700"

    - name: Upload the configuration
      ansible.builtin.copy:
        src: "{{ playbook_dir }}/{{ 'shared' if item in tidegate_shared_files else 'sites/' ~ inventory_hostname }}/{{ item }}"
        dest: "{{ upload }}/{{ item | dirname }}/"
        mode: preserve
      loop: "{{ tidegate_shared_files + tidegate_site_files }}"
      # --diff would print passwords and keys.
      diff: false

    - name: Check and test the new configuration, and then apply it
      ansible.builtin.script:
        cmd: >-
          rollout.sh {{ upload }}
          {{ 'test' if tidegate_test_bridge | default(true) | bool else 'no-test' }}
          {{ 'overwrite' if tidegate_overwrite | default(false) | bool else 'keep' }}
          {{ (tidegate_shared_files + tidegate_site_files) | map('quote') | join(' ') }}
      register: rollout
      changed_when: "'The new configuration is in effect.' in rollout.stdout_lines"

    - name: Show the warnings and the changes
      ansible.builtin.debug:
        var: rollout.stdout_lines
      when: rollout.stdout | default('') | length > 0

    - name: Start it now, and with the machine after each power cut
      ansible.builtin.systemd:
        name: tidegate
        enabled: true
        state: started
