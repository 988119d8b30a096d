# Puts one configuration on all gateways:  ansible-playbook -i inventory.ini --ask-become-pass playbook.yml
# Beside this file: the package, tidegate.toml, passwords (made with: tidegate passwd passwords DEVICE) and, for each gateway, the password
# that the datacenter knows it by: secrets/NAME.
- hosts: gateways
  tasks:
    # Otherwise cloud-init restores the image's host name at each boot, and with it the gateway's name at the datacenter.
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

    - name: Give the gateway its name
      ansible.builtin.hostname:
        name: "{{ inventory_hostname }}"
      when: ansible_facts['service_mgr'] == "systemd"

    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ tidegate_package }}"
        dest: /var/cache/tidegate.deb
        mode: "0644"

    - name: Install it
      ansible.builtin.apt:
        deb: /var/cache/tidegate.deb
      notify: Restart tidegate

    - name: Copy the passwords
      ansible.builtin.copy:
        src: "{{ item.from }}"
        dest: "/etc/tidegate/{{ item.to }}"
        owner: root
        group: tidegate
        mode: "0640"
      loop:
        - { from: passwords, to: passwords }
        - { from: "secrets/{{ inventory_hostname }}", to: datacenter.password }
      loop_control:
        label: "{{ item.to }}"
      notify: Restart tidegate

    # A file with a mistake must not wait for the next power cut. In this folder the check finds conf.d and the secrets.
    - name: Copy the configuration that all gateways share
      ansible.builtin.copy:
        src: tidegate.toml
        dest: /etc/tidegate/tidegate.toml.new
        owner: root
        group: tidegate
        mode: "0640"

    - name: Check it as the service will read it
      ansible.builtin.command: tidegate check --config /etc/tidegate/tidegate.toml.new
      changed_when: false

    - name: Install it
      ansible.builtin.copy:
        src: tidegate.toml
        dest: /etc/tidegate/tidegate.toml
        owner: root
        group: tidegate
        mode: "0640"
      notify: Restart tidegate

    - name: Start it now, and with the machine after each power cut
      ansible.builtin.service:
        name: tidegate
        enabled: true
        state: started
      when: ansible_facts['service_mgr'] == "systemd"

  handlers:
    - name: Restart tidegate
      ansible.builtin.service:
        name: tidegate
        state: restarted
      when: ansible_facts['service_mgr'] == "systemd"
