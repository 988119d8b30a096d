#!/usr/bin/env bash
# Runs the steps of a walk-through of the manual, and compares what they print with what the page shows.
#
# walkthroughs.rs starts it on a terminal, in namespaces of its own, and in a folder with:
#   steps/NN.sh, steps/NN.shown    a block of commands, and the lines that the page shows for it
#   gateway, datacenter            the files of the two machines
# What a step has printed is left in steps/NN.printed. TIDEGATE is the program, and PYTHON has stomp.py.
set -euo pipefail
export WALK="$PWD" PATH="$PWD/bin:$PATH:/usr/sbin" LC_ALL=C NO_COLOR=1 SHELL=/bin/bash
# A step that only looks is repeated this often, ten times a second, until it prints what the page shows.
readonly LOOKS_MAX=300

# These stand in for the commands of an installed system.
sudo() { SUDO_USER=pi "$@"; }
apt() { :; }
scp() { cp "$WALK/datacenter/home/${1#*:}" "$2"; }
journalctl() { cat /var/log/tidegate.out; }
python3() { command "$PYTHON" "$@"; }
systemctl() {
    local service="${*: -1}"
    case "$*" in
    'enable --now '* | 'start '*) start "$service" ;;
    'disable --now '* | 'stop '*) stop TERM "$service" ;;
    'restart '*) stop TERM "$service" && start "$service" ;;
    'kill --signal=KILL '*) stop KILL "$service" ;;
    'enable '*) ;;
    *) return 1 ;;
    esac
}

# `start SERVICE` returns when the service is ready, as with systemd.
start() {
    if [ -e "/run/$1.pid" ]; then return; fi
    local log="/var/log/$1.out" command=(tidegate run --config /etc/tidegate/tidegate.toml)
    if [ "$1" = mosquitto ]; then
        # A user namespace has no other user to change to.
        printf 'user root\nlog_dest stderr\n' | cat /etc/mosquitto/mosquitto.conf - >/run/mosquitto.conf
        command=(mosquitto -c /run/mosquitto.conf)
    fi
    : >"$log"
    setsid "${command[@]}" </dev/null >>"$log" 2>&1 &
    echo "$!" >"/run/$1.pid"
    until grep --quiet --extended-regexp '(ready|running)$' "$log"; do
        kill -0 "$!" || { cat "$log" && return 1; }
        sleep 0.02
    done
}

# `stop SIGNAL SERVICE` returns when the service has ended.
stop() {
    if [ ! -e "/run/$2.pid" ]; then return; fi
    local process
    process="$(cat "/run/$2.pid")"
    kill "-$1" "$process"
    while kill -0 "$process" 2>/dev/null; do sleep 0.02; done
    rm "/run/$2.pid"
}

# `on MACHINE STEP` runs a step with that machine's files, on a terminal, because `status` prints more in a pipe.
on() {
    for folder in etc run var/lib var/log; do
        mount --bind "$WALK/$1/$folder" "/$folder"
    done
    cd "$WALK/$1/home"
    script --quiet --return --command "stty cols 80 rows 24; bash -e $2.sh" "$2.screen"
}
export -f sudo apt scp journalctl python3 systemctl start stop on

# The expression for a line of the page. `…` is any word. Defaults in brackets, times and sizes differ from run to run.
pattern() {
    sed --regexp-extended <<<"$1" \
        -e 's/^ +//; s/ +/ /g' \
        -e 's/[][\\.*+?(){}|^$]/\\&/g' \
        -e 's/\\\[.*\\\]:/\\[[^]]*\\]:/' \
        -e 's/…/[^ ]+/g' \
        -e 's/\b[0-9][0-9,\\.]* (ms|s|B|kB|KiB|MiB|GiB)\b/[0-9,.]+ [a-zA-Z]+/g'
}

# Prints the first line that the page shows for a step, but that the step has not printed in this order.
# Line ends count as blanks, because a longer number moves them.
missing() {
    local rest shown expression
    rest=" $(tr --squeeze-repeats '[:space:]' ' ' <"$1.printed")"
    while IFS= read -r shown; do
        if [ -z "$shown" ]; then continue; fi
        expression=" $(pattern "$shown")( .*)"
        if ! [[ "$rest" =~ $expression ]]; then
            echo "$shown"
            return
        fi
        rest="${BASH_REMATCH[1]}"
    done <"$1.shown"
}

# A reader puts in the password that `init` has generated for the user.
put_in_password() {
    local user password
    user="$(sed --quiet 's/.*-u \([^ ]*\) -P PASSWORD.*/\1/p;T;q' "$1.sh")"
    if [ -z "$user" ]; then return; fi
    password="$(sed --quiet "s/^the password of user $user is //p" steps/*.printed)"
    sed --in-place "s/-P PASSWORD/-P '$password'/" "$1.sh"
}

run_step() {
    local looks=0 lacks
    while true; do
        unshare --mount bash -ec 'on "$@"' on "$MACHINE" "$1"
        sed -e '/^Script \(started\|done\) on /d' -e 's/\r//g' "$1.screen" >"$1.printed"
        lacks="$(missing "$1")"
        if [ -z "$lacks" ]; then return; fi
        looks=$((looks + 1))
        if [ "$looks" -ge "$LOOKS_MAX" ] || [ "$(grep --invert-match '^#' "$1.sh")" != 'sudo tidegate status' ]; then
            echo "NOT PRINTED: $lacks"
            return 1
        fi
        sleep 0.1
    done
}

trap 'echo "ENDED with $?"' EXIT
ip link set lo up
# The program stays in reach if it lies below a folder that a machine covers.
mkdir bin && touch bin/tidegate && mount --bind "$TIDEGATE" bin/tidegate
for machine in gateway datacenter; do
    mkdir -p "$machine"/{home,etc/ssl,etc/mosquitto/{certs,conf.d},etc/tidegate/conf.d,run/{mosquitto,tidegate}}
    mkdir -p "$machine"/var/{lib/{mosquitto,tidegate},log/mosquitto}
    cp /etc/ssl/openssl.cnf "$machine/etc/ssl"
done
MACHINE=gateway
for file in "$WALK"/steps/*.sh; do
    case "$(head --lines 1 "$file")" in
    '# On the gateway') MACHINE=gateway ;;
    '# In the datacenter') MACHINE=datacenter ;;
    esac
    put_in_password "${file%.sh}"
    cat "$file"
    run_step "${file%.sh}"
done
