# shellcheck shell=bash
# What an installed package is to the commands of the manual: its files, the service, a device that has left its session behind.
# Read by tests/blackbox/interop/manual.rs in a network of its own. DESK is a folder with etc (in place of /etc/tidegate), bin, data and work.
set -u
export STATE_DIRECTORY="$DESK/data" LC_ALL=C PATH="$DESK/bin:$PATH"
readonly ETC="$DESK/etc"
SERVER=
STARTED=()
# Pairs: a line that the manual promises, and the file that gets it.
PROMISED=()

fail() {
    echo "FAILED: $*"
    tail -n 20 "$DESK/log"
    exit 1
}

finish() { kill -KILL $SERVER "${STARTED[@]}" 2>/dev/null; }

# Commands that an installed system has.
sudo() { "$@"; }
systemctl() {
    case "$*" in
    *mosquitto*) ;;
    reload*) tidegate reload --config "$ETC/tidegate.toml" ;;
    stop*) stop ;;
    *) serve ;;
    esac
}
# There is no user tidegate here.
install() {
    local kept=()
    while [ $# -gt 0 ]; do
        case "$1" in
        -o | -g) shift ;;
        *) kept+=("$1") ;;
        esac
        shift
    done
    command install "${kept[@]}"
}

stop() {
    if [ -n "$SERVER" ]; then kill "$SERVER" && wait "$SERVER"; fi
    SERVER=
}

# Starts the service, again if it runs.
serve() {
    stop
    tidegate run --config "$ETC/tidegate.toml" </dev/null >>"$DESK/log" 2>&1 &
    SERVER=$!
    until tidegate status >/dev/null 2>&1; do
        kill -0 "$SERVER" 2>/dev/null || fail "the gateway does not start"
        sleep 0.02
    done
}

# `until_says WORDS FILE PID`: a command that goes on for ever has come so far.
until_says() {
    until grep --quiet --extended-regexp -- "$1" "$2"; do
        kill -0 "$3" 2>/dev/null || fail "it has ended: $(cat "$2")"
        sleep 0.02
    done
}

# Looks for everything that was promised.
leave() {
    set -- "${PROMISED[@]}"
    while [ $# -gt 0 ]; do
        until_says "^$1$" "$2" "$SERVER"
        shift 2
    done
    printf "\nDONE\n"
}

trap finish EXIT
# A command that writes elsewhere fails.
mount --bind "$DESK" "$DESK" && mount -o remount,bind,ro / || fail "the machine's files cannot be protected"
mount --bind "$DESK/mnt/usb" "$DESK/mnt/usb" || fail "there is no stick for backups"
cd "$DESK/work" || exit
export TMPDIR="$DESK/work"
ip link set lo up
for file in ca.key KEYFILE; do openssl genrsa -out "$file" 2048 2>/dev/null; done
openssl req -x509 -key ca.key -subj /CN=authority -out ca.crt
openssl req -new -key KEYFILE -subj /CN=HOST -out CSRFILE
tidegate cert server --new-ca --dir "$ETC" >/dev/null
for user in ann pump-1; do echo secret | tidegate passwd "$ETC/passwords" "$user" >/dev/null; done
serve
mosquitto_pub -t sensors/a -q 1 -m "for a bridge that is taken out"
mosquitto_sub -i old-logger -c -q 1 -t 'old/#' -E
mosquitto_sub -i pump-2 -c -q 1 -t 'pump-2/commands/#' -E
# shellcheck disable=SC2016
mosquitto_sub -i worker -t '$queue/dead-letters' -E
sed -i '/^# OLD/,$d' "$ETC/conf.d/site.toml"
serve
# A device that is there.
mosquitto_sub -i pump-3 -t commands/pump-3 </dev/null >/dev/null 2>&1 &
STARTED+=($!)
until tidegate session list | grep --quiet pump-3; do sleep 0.02; done
