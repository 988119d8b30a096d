#cloud-config
# For gateways that configure themselves at their first start. Only the first line under here and the password differ.
hostname: pump-1

write_files:
  - path: /etc/tidegate/datacenter.password
    permissions: "0640"
    content: |
      the password of pump-1 at the datacenter
  - path: /etc/tidegate/passwords
    permissions: "0640"
    # Made with: tidegate passwd passwords device
    content: |
      device:$argon2id$v=19$m=7168,t=5,p=1$HASH
  - path: /etc/tidegate/tidegate.toml
    permissions: "0640"
    content: |
      # One configuration for all gateways: %g is the host name, unless a gateway_id is set.
      [store]
      stalled_sessions_give_way = true

      [[listener]]
      url = "mqtt://0.0.0.0:1883"

      [access]
      password_file = "passwords"

      [[bridge]]
      name = "datacenter"
      url = "mqtts://broker.example.com"
      client_id = "%g"
      username = "%g"
      password_file = "datacenter.password"

      [[bridge.out]]
      filter = "#"
      remote_prefix = "sites/%g/"
      keep_qos0 = true

runcmd:
  # The package lies on the image or on a server of yours; --force-confold keeps the configuration from above.
  - [apt-get, install, -y, -o, "Dpkg::Options::=--force-confold", /boot/firmware/tidegate_arm64.deb]
  - [chgrp, tidegate, /etc/tidegate/tidegate.toml, /etc/tidegate/passwords, /etc/tidegate/datacenter.password]
  - [tidegate, check, --config, /etc/tidegate/tidegate.toml]
  # Now, and with the machine after each power cut.
  - [systemctl, enable, tidegate]
  - [systemctl, restart, tidegate]
