# shellcheck shell=bash
# What the user of `first-build` does. The user's home has `repository` and `sources`. `MINUTES` is the file of results.

readonly PROJECTS="$HOME/my projects"
readonly CENTRAL_PORT=1884
readonly AWAIT_SECONDS=60

# `readme_block FILE LANGUAGE TEXT`: the first block of code with that text.
readme_block() {
    awk -v RS='```' -v language="$2" -v text="$3" '
        index($0, text) && sub("^" language "\n", "") { printf "%s", $0; found = 1; exit }
        END { if (!found) { print FILENAME " has no " language " block with: " text >"/dev/stderr"; exit 1 } }' "$1"
}

# `read_readme FILE`: fails unless it has each part of the trial.
read_readme() {
    local text
    for text in 'cross/try demo' tests/run mosquitto_pub '# prints: '; do readme_block "$1" sh "$text" >/dev/null; done
    FIRST_COMMANDS="$(readme_block "$1" sh 'git clone')"
    GATEWAY_CONFIG="$(readme_block "$1" toml '[[bridge]]')"
    GATEWAY_COMMANDS="$(readme_block "$1" sh 'cross/try run --config gateway.toml')"
}

# `record TITLE COMMAND...`: runs it, and notes its minutes and whether it has passed.
record() {
    local begun=$SECONDS result=ok
    printf '\n$ %s\n' "$1"
    "${@:2}" </dev/null || result=FAILED
    local tenths=$(((SECONDS - begun + 3) / 6))
    printf '%4d.%d  %-6s  %s\n' $((tenths / 10)) $((tenths % 10)) "$result" "$1" | tee --append "$MINUTES"
}

# `play LINE`: as if it were pasted into this shell.
play() { record "${1%% # *}" eval "$1"; }

# `await COMMAND...`: until it succeeds.
await() {
    local end=$((SECONDS + AWAIT_SECONDS))
    until "$@" >/dev/null 2>&1; do
        if [ "$SECONDS" -ge "$end" ]; then return 1; fi
        sleep 0.2
    done
}

no_broker_is_left() {
    ! grep --quiet --no-messages --line-regexp -e mosquitto -e tidegate /proc/[0-9]*/comm &&
        ! compgen -G '/etc/rc?.d/S*mosquitto' &&
        ! compgen -G '/etc/systemd/system/*.wants/mosquitto.service'
}

play_first_commands() {
    local line
    read_readme ~/sources/README.md
    mkdir "$PROJECTS" && cd "$PROJECTS" || exit
    while read -r line; do play "${line/URL/file://$HOME/repository}"; done <<<"$FIRST_COMMANDS"
    record "(no broker is running or enabled)" no_broker_is_left
    install_clients
}

at_central() { mosquitto_sub -p "$CENTRAL_PORT" -i consumer -c -q 1 -v -W "$AWAIT_SECONDS" "$@"; }

# `has_arrived TOPIC VALUE`, under the gateway's prefix.
has_arrived() { at_central -t "+/$1" -C 1 | grep --fixed-strings "/$1 $2"; }

# `worker_gets LINE`: the job that this line of `mosquitto_pub` has put into a work queue.
worker_gets() {
    local queue job
    queue="$(cut -d "'" -f 2 <<<"$1")"
    read -r job _ <<<"${1#* -m }"
    mosquitto_sub -t "$queue" -q 1 -C 1 -W "$AWAIT_SECONDS" | grep --fixed-strings --line-regexp "$job"
}

# `has_subscribers COUNT`. The bridge's rule is a subscription too.
has_subscribers() { cross/try status --json --config gateway.toml | grep "\"subscriptions\":$(($1 + 1))"; }

# This line of the example needs the network, which `play_gateway` lacks.
install_clients() { play "$(grep '^sudo apt ' <<<"$GATEWAY_COMMANDS")"; }

# The gateway and the subscribers keep running, as in terminals of their own. The central broker is a Mosquitto on loopback.
play_gateway() {
    local line topic value client
    local -A prints=()
    read_readme ~/sources/README.md
    read -r topic value <<<"${GATEWAY_COMMANDS#*# prints: }"
    cd "$PROJECTS/tidegate" || exit
    sed "/^\[\[bridge\]\]/,\$ s|^url = .*|url = \"mqtt://127.0.0.1:$CENTRAL_PORT\"|" <<<"$GATEWAY_CONFIG" >gateway.toml
    /usr/sbin/mosquitto -p "$CENTRAL_PORT" &
    record "(a central broker with a consumer)" await at_central -t "+/$topic" -E
    while read -r line; do
        case "$line" in
        "sudo apt "*) ;;
        "cross/try run "*)
            eval "$line" </dev/null &
            record "${line%% # *}" await bash -c ': </dev/tcp/127.0.0.1/1883'
            ;;
        "mosquitto_sub "* | "stomp "*)
            client="${line%% *}"
            prints[$client]="${line#*# prints: }"
            eval "$line" </dev/null >"$HOME/$client.printed" &
            record "${line%% # *}" await has_subscribers "${#prints[@]}"
            ;;
        "mosquitto_pub -t '\$queue/"*)
            play "$line"
            record "(a worker that comes later gets it)" worker_gets "$line"
            ;;
        "mosquitto_pub "*)
            play "$line"
            for client in "${!prints[@]}"; do
                record "($client prints: ${prints[$client]})" await grep --fixed-strings --line-regexp "${prints[$client]}" "$HOME/$client.printed"
            done
            record "(the central consumer gets it)" has_arrived "$topic" "$value"
            ;;
        *) play "$line" ;;
        esac
    done <<<"$GATEWAY_COMMANDS"
}

play_optimised() {
    cd "$PROJECTS/tidegate" || exit
    play 'cross/run demo'
}

install_by_folder() {
    # What is built once need not be built again.
    export CARGO_TARGET_DIR="$PROJECTS/tidegate/target"
    play 'cd ~/sources && cargo install --path .'
    play 'cd /var/tmp && ~/.cargo/bin/tidegate demo --seconds 5'
}
