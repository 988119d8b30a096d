# The part of cross/tests/container-test that pastes the commands of docs/containers.md, for a new site and for a moved one.

readonly PAGE=containers.md

docker() { "$ROOT/cross/tests/no-engine/docker" "$@"; }
# A folder stands for the stick.
mountpoint() { test -d "$1"; }

# `follow TEXT`: runs the page's block that has this text, line by line. Each password is "secret".
follow() {
    local lines line
    # Lines that are chained with && are one command.
    lines="$(block $PAGE "$1" | sed --null-data 's/&&\n */\&\& /g')"
    while read -r line; do
        echo "+ $line"
        line="${line//sudo /}"
        eval "${line//\/mnt\/usb/$PLACE/usb}" <<<secret >"$PLACE/printed" || die "this fails: $line: $(cat "$PLACE/printed")"
        # A person takes a moment for the next line.
        if [[ "$line" == *'up -d'* ]]; then await_service; fi
    done <<<"$lines"
}

await_service() {
    ln --symbolic --force "$PWD/.containers/$SERVICE.log" "$PLACE/log"
    SERVER="$(jq .pid ".containers/$SERVICE.json")" await grep -E 'admin interface is up|version .* running' "$PLACE/log"
    rm "$PLACE/log"
}

# `as_device USER PROGRAM ARGUMENT...`, on the other machine.
as_device() { from_outside "$2" -h "$ADDRESS" -u "$1" -P secret -q 1 "${@:3}"; }

has_level() { [ "$(as_device pump-2 mosquitto_sub -t level -C 1 -W "$PATIENCE_SECS")" = "$1" ] || die "the retained value is not \"$1\""; }

enter_site() {
    rm -rf "$PLACE/compose" "$PLACE/usb"
    mkdir "$PLACE/compose" "$PLACE/usb"
    cd "$PLACE/compose" || exit
    follow "SERVICE=$1"
}

leave_site() {
    if [ -n "${SERVICE:-}" ]; then docker compose stop "$SERVICE"; fi
    SERVICE=
    cd "$ROOT" || exit
}

# The page's images, and this machine's Mosquitto in place of `eclipse-mosquitto`.
build_for_compose() {
    cd "$PLACE/container" || exit
    follow 'docker build'
    mkdir eclipse
    cp "$(command -v mosquitto)" eclipse
    lay_libraries eclipse/mosquitto eclipse/libraries
    # The C library loads this one only when a thread ends, such as that of a bridge's name lookup.
    cp --parents /lib/*/libgcc_s.so.1 eclipse/libraries
    printf '%s\n' 'FROM scratch' 'COPY libraries /' 'COPY mosquitto /usr/sbin/' 'USER 1883:1883' 'ENTRYPOINT ["/usr/sbin/mosquitto"]' \
        'CMD ["-c", "/mosquitto/config/mosquitto.conf"]' >eclipse/Dockerfile
    docker build -t eclipse-mosquitto:2 eclipse
}

open_web_ui() {
    local key
    if docker compose exec "$SERVICE" tidegate open -c "$CONFIG" >advice; then die "the web UI is on by default"; fi
    diff <(grep '^    ' advice) <(block $PAGE PLAIN_REMOTE) || die "open does not advise the page's lines"
    { printf 'services:\n  %s:\n' "$SERVICE" && block $PAGE PLAIN_REMOTE; } >compose.override.yaml
    follow 'tidegate open'
    key="$(sed -n 's|^  http://127.0.0.1:9883/#key=||p' "$PLACE/printed")"
    # Through a published port, a request comes from another address than the container's loopback.
    local browser=(from_outside curl --fail --silent --show-error --noproxy '*' --connect-to "::$ADDRESS:" --cookie-jar cookies --cookie cookies)
    "${browser[@]}" --header 'X-Tidegate: 1' --json "{\"key\": \"$key\"}" http://127.0.0.1:9883/api/v1/login >/dev/null ||
        die "the key of open does not log in"
    "${browser[@]}" http://127.0.0.1:9883/api/v1/clients >/dev/null || die "the web UI does not accept the login"
}

take_later_steps() {
    follow 'tidegate passwd $PASSWORDS'
    as_device pump-2 mosquitto_pub -t level -r -m saved
    open_web_ui
    follow 'store backup'
    follow 'store backup'
    as_device pump-2 mosquitto_pub -t level -r -m later
    follow 'store restore'
    has_level saved
    follow 'tidegate support'
    tar --list --file support.tar.gz >/dev/null
    follow 'SERVICE check'
    follow 'tidegate --version'
    has_level saved
}

run_new_site() {
    say "a new site under Compose"
    enter_site tidegate
    block $PAGE 'hostname:' >compose.yaml
    follow 'chown 10001:10001 conf.d data'
    as_device sensors mosquitto_pub -t level -m 1
    if as_device stranger mosquitto_pub -t level -m 1 2>/dev/null; then die "an unknown user is admitted"; fi
    take_later_steps
    leave_site
}

run_moved_site() {
    say "a moved site under Compose"
    enter_site mosquitto
    install -d config data
    printf '%s\n' 'listener 1883' 'password_file /mosquitto/config/passwd' 'persistence true' 'persistence_location /mosquitto/data/' \
        'connection central' 'address 127.0.0.1:1884' 'remote_clientid site-7' 'topic up/# out 1' >config/mosquitto.conf
    mosquitto_passwd -c -b config/passwd sensors secret
    chmod 644 config/passwd
    chown 1883:1883 config/passwd data
    printf '%s\n' 'services:' '  mosquitto:' '    image: eclipse-mosquitto:2' \
        '    volumes: [./config:/mosquitto/config, ./data:/mosquitto/data]' >compose.yaml
    mosquitto -p 1884 >central.log 2>&1 &
    CENTRAL=$!
    docker compose up -d mosquitto
    await_service
    as_device sensors mosquitto_pub -t level -r -m old
    follow 'cp compose.yaml'
    sed -i "s|.*image:.*|$(block $PAGE eclipse-mosquitto:2 | sed -n 's/^+//p')|" compose.yaml
    follow 'bridge test'
    follow 'up -d mosquitto'
    docker compose logs mosquitto | grep "container's host.*chmod o=" || die "the advice for the password file does not name the host"
    docker compose logs mosquitto | grep 'is taken over: [1-9]' || die "nothing was taken over from mosquitto.db"
    take_later_steps
    follow 'queue list'
    follow 'cp compose.mosquitto.yaml'
    has_level old
    leave_site
    SERVER=$CENTRAL end TERM
    CENTRAL=
}
