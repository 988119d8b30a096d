# shellcheck shell=bash
# The machines of fleet-test, on one switch: a datacenter that is also the DNS server, and sites as they come from an image.
# Read after operator.sh.

# The network of the example's inventory. The site `site-N` has the address N in it.
readonly NETWORK=10.8.0
readonly IMAGE_HOST=raspberrypi INSTALLER=installer SUDO_PASSWORD=SUDO_SECRET

apt_in_root() { chroot "$SYSTEM" "${CLEAN[@]}" apt-get --yes --no-install-recommends "$@" >>"$PLACE/log" 2>&1 || die "apt-get, see $PLACE/log"; }

need_tools() {
    install_missing missing_debootstrap
    has ip || install_packages iproute2
    has pgrep || install_packages procps
    make_root systemd,dbus,adduser,sudo,ca-certificates,mosquitto,mosquitto-clients,procps,openssh-server,python3,python3-apt

    # debootstrap does not resolve the virtual packages that Ansible's libraries depend on.
    if [ ! -e "$PLACE/tools-ready" ]; then
        say "installing ansible-core and dnsmasq-base in that root, and downloading cloud-init"
        apt_in_root update
        apt_in_root install ansible-core dnsmasq-base
        apt_in_root install --download-only cloud-init
        touch "$PLACE/tools-ready"
    fi
}

# `plug_in NUMBER`: NUMBER is the last part of the machine's address. Its MAC address stays the same through a power cut.
plug_in() {
    # The kernel removes the cable of a machine that is off only after a while.
    ip link delete "$MACHINE" 2>/dev/null || true
    ip link add "$MACHINE" master switch up type veth peer name eth0 address "$(printf '02:00:00:00:00:%02x' "$1")" netns "$INIT"
    nsenter --target "$INIT" --net ip address add "$NETWORK.$1/24" dev eth0
    nsenter --target "$INIT" --net ip link set eth0 up
    echo "nameserver $NETWORK.1" >"$SYSTEM/etc/resolv.conf"
}

# Its DNS server also stands in for mDNS, with `site-N.local`. It knows no host name of a gateway.
new_datacenter() {
    local number records=("--host-record=broker.example.com,$NETWORK.1" "--host-record=site-41.local,$NETWORK.9")
    for number in {7..12}; do records+=("--host-record=site-$number.local,$NETWORK.$number"); done

    ip link add switch up type bridge
    new_machine datacenter
    plug_in 1
    booted systemd-run --unit dns dnsmasq --keep-in-foreground --no-resolv --no-hosts --local=/#/ "${records[@]}"
}

# `signal_dns STOP|CONT`: a stopped server is as silent as that of a router without its uplink.
signal_dns() (
    on datacenter
    booted systemctl kill --signal "$1" dns
)

# `new_site SITE`: a fresh image with SSH, and a user whose sudo needs a password. It knows nothing of its site.
new_site() {
    new_machine "$1"
    plug_in "${1#site-}"
    enter "sudo systemctl disable --now mosquitto
        sudo useradd --create-home --groups sudo $INSTALLER
        echo $INSTALLER:$SUDO_PASSWORD | sudo chpasswd
        sudo install -D --mode=644 /mnt/usb/key.pub ~$INSTALLER/.ssh/authorized_keys"
    booted hostnamectl set-hostname "$IMAGE_HOST"
    printf '%s\n' '127.0.0.1 localhost' "127.0.1.1 $IMAGE_HOST" >"$SYSTEM/etc/hosts"

    on datacenter
    enter "ssh-keyscan $NETWORK.${1#site-} >>.ssh/known_hosts"
}

# `remove_sudo SITE`: root logs in there instead.
remove_sudo() {
    on "$1"
    enter 'sudo install -D --mode=600 /mnt/usb/key.pub /root/.ssh/authorized_keys'
    booted SUDO_FORCE_REMOVE=yes dpkg --purge sudo
}

# `add_cloud_init SITE`: it sets the host name and writes /etc/hosts at each boot, as on an image from Raspberry Pi Imager.
add_cloud_init() {
    local seed
    cut_power "$1"
    apt_in_root install --no-download cloud-init

    # It reads only the files below, and leaves the disks and the network alone, which are not a real machine's.
    printf '%s\n' 'datasource_list: [NoCloud]' 'network: {config: disabled}' \
        'cloud_init_modules: [set_hostname, update_hostname, update_etc_hosts]' 'cloud_config_modules: []' 'cloud_final_modules: []' \
        >"$SYSTEM/etc/cloud/cloud.cfg.d/95-test.cfg"
    seed="$SYSTEM/var/lib/cloud/seed/nocloud"
    mkdir -p "$seed"
    echo 'instance-id: image' >"$seed/meta-data"
    printf '%s\n' '#cloud-config' "hostname: $IMAGE_HOST" 'manage_etc_hosts: true' >"$seed/user-data"

    restore_power "$1"
}

# `cut_power SITE`
cut_power() {
    # Ansible keeps its SSH connections for a minute, and would wait on a dead one.
    on datacenter
    enter 'for socket in $(find .ansible/cp -type s 2>/dev/null); do ssh -S "$socket" -O exit any || true; done'
    on "$1"
    power_off
}

# `restore_power SITE`
restore_power() {
    on "$1"
    power_on
    plug_in "${1#site-}"
}
