# shellcheck shell=bash
# Read by tests/run: installs the compilers, linters, brokers and clients of the tests.

# Foreign clients of the interoperability tests, linters of scripts and validators of OpenAPI, in exactly these versions.
readonly PYTHON_PACKAGES=(paho-mqtt==2.2.0 stomp.py==9.0.0 stompman==3.16.0 ruff==0.17.8 mypy==2.5.0
    openapi-spec-validator==0.9.0 jsonschema==4.26.0 PyYAML==6.0.5)
# The Sparkplug node needs an older paho-mqtt, so it has a folder of its own.
readonly SPARKPLUG_PACKAGES=(pysparkplug==0.6.1 paho-mqtt==1.6.1 protobuf==7.37.1)
# All must run on Debian 12's Node.js 18. That lacks the global `crypto`, which the newest uuid needs, so rx-stomp gets an older uuid.
readonly NODE_PACKAGES=(mqtt@5.16.0 node-red@4.1.1 stompit@1.0.0 @stomp/stompjs@7.5.0 stompjs@2.3.3 @stomp/rx-stomp@2.4.0 rxjs@7.8.2
    uuid@9.0.1 eslint@9.39.5 globals@17.15.1 typescript@5.9.3)
readonly PYTHON_ENV=target/interop-python
readonly NODE_ENV_DIR=target/interop-node

# A quick unit test compares the bridge's byte counts with those of `ss`. Without apt, it may be skipped.
missing_ss() { if has apt-get && ! has ss; then echo iproute2; fi; }

# Debian packages whose programs are missing.
missing_peers() {
    missing_mosquitto
    has setfacl || echo acl
    has paho_c_pub || echo paho.mqtt.c-examples
    [ -e /usr/include/mbedtls/ssl.h ] || echo libmbedtls-dev
    has mkfs.ext4 || [ -x /sbin/mkfs.ext4 ] || echo e2fsprogs
    has mkfs.btrfs || [ -x /sbin/mkfs.btrfs ] || echo btrfs-progs
    [ -x /sbin/mkfs.exfat ] || echo exfatprogs
    [ -x /sbin/mount.exfat-fuse ] || echo exfat-fuse
    # Proxies between a bridge and its central broker.
    has tinyproxy || echo tinyproxy
    has microsocks || echo microsocks
    # A reverse proxy in front of the web UI.
    [ -x /usr/sbin/nginx ] || echo nginx
    # Checks the alert rules.
    has promtool || prometheus_package
    has ip || echo iproute2
    has openssl || echo openssl
    has curl || echo curl
    has strace || echo strace
    has jq || echo jq
    has python3 || echo python3
    python3 -c 'import venv, ensurepip' 2>/dev/null || echo python3-venv
    has node || echo nodejs
    has npm || echo npm
    ruby -e 'require "stomp"' 2>/dev/null || echo ruby-stomp
    has shellcheck || echo shellcheck
    # Central brokers of others. ActiveMQ speaks MQTT with the last two packages alone.
    [ -x /usr/sbin/rabbitmq-server ] || echo rabbitmq-server
    [ -x /usr/sbin/nats-server ] || echo nats-server
    has java || echo default-jre-headless
    [ -e /usr/share/activemq/bin/activemq.jar ] || echo activemq
    [ -e /usr/share/java/mqtt-client.jar ] || echo libmqtt-client-java
    [ -e /usr/share/java/hawtdispatch.jar ] || echo libhawtdispatch-java
    has chromium || has chromium-browser || has google-chrome || echo chromium
}

# Newer systems have a package for promtool alone.
prometheus_package() {
    if apt-cache show promtool 2>/dev/null | grep -q '^Package: promtool$'; then echo promtool; else echo prometheus; fi
}

# `is_installed FOLDER PACKAGE...`: the last installation there was of just these, and came to its end.
is_installed() { [ "$(cat "$1/installed" 2>/dev/null)" = "${*:2}" ]; }

# `need_rust_component COMPONENT SUBCOMMAND PACKAGE`: from rustup, or Debian's package where Rust is Debian's.
need_rust_component() {
    if cargo "$2" --version >/dev/null 2>&1; then return; fi
    say "installing the Rust component $1"
    if uses_rustup; then rustup component add "$1"; else install_packages "$3"; fi
}

# What every step needs.
install_rust() {
    need_c_compiler
    need_rust
}

# The same, and its linters.
install_tools() {
    install_rust
    need_rust_component rustfmt fmt rustfmt-web
    need_rust_component clippy clippy rust-web-clippy
}

# Foreign clients and brokers for the black-box tests, and the linters of scripts.
install_peers() {
    install_missing missing_peers
    if ! is_installed "$PYTHON_ENV" "${PYTHON_PACKAGES[@]}" || ! "$PYTHON_ENV/bin/python" -c 'import paho' 2>/dev/null; then
        say "installing into $PYTHON_ENV: ${PYTHON_PACKAGES[*]}"
        rm -rf "$PYTHON_ENV"
        python3 -m venv "$PYTHON_ENV"
        "$PYTHON_ENV/bin/python" -m pip install -q --disable-pip-version-check "${PYTHON_PACKAGES[@]}"
        echo "${PYTHON_PACKAGES[*]}" >"$PYTHON_ENV/installed"
    fi
    if ! is_installed "$PYTHON_ENV/sparkplug" "${SPARKPLUG_PACKAGES[@]}"; then
        say "installing into $PYTHON_ENV/sparkplug: ${SPARKPLUG_PACKAGES[*]}"
        rm -rf "$PYTHON_ENV/sparkplug"
        "$PYTHON_ENV/bin/python" -m pip install -q --disable-pip-version-check --target "$PYTHON_ENV/sparkplug" "${SPARKPLUG_PACKAGES[@]}"
        echo "${SPARKPLUG_PACKAGES[*]}" >"$PYTHON_ENV/sparkplug/installed"
    fi
    if ! is_installed "$NODE_ENV_DIR" "${NODE_PACKAGES[@]}"; then
        say "installing into $NODE_ENV_DIR: ${NODE_PACKAGES[*]}"
        rm -rf "$NODE_ENV_DIR"
        mkdir -p "$NODE_ENV_DIR"
        npm install --prefix "$NODE_ENV_DIR" --no-audit --no-fund --ignore-scripts --save-exact "${NODE_PACKAGES[@]}" </dev/null
        echo "${NODE_PACKAGES[*]}" >"$NODE_ENV_DIR/installed"
    fi
}
