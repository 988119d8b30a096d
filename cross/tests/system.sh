# shellcheck shell=bash
# Read by scripts that boot systemd in a Debian root of their own: `SYSTEM` is the root, `PLACE` the folder around it, `GROUP` the name of a
# control group for it. With `OWN_NETWORK=true` it gets a network namespace too.

readonly PATIENCE_SECS="${PATIENCE_SECS:-60}"
readonly CLEAN=(/usr/bin/env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive)
BOOT=
INIT=

fail() {
    journal --lines 20 >&2 || true
    die "FAILED: $*"
}

# `make_root PACKAGES`: once; kept for the next run.
make_root() {
    if [ -e "$PLACE/ready" ]; then return; fi
    say "making a $SUITE root in $PLACE"
    rm -rf "$PLACE"
    mkdir -p "$PLACE"
    debootstrap --variant=minbase --include="$1" "$SUITE" "$SYSTEM" >"$PLACE/log" 2>&1 || die "debootstrap, see $PLACE/log"
    touch "$PLACE/ready"
}

# `lay_commands FILE`: standard input is a file of commands, which `bash FILE` runs in the root as somebody would paste them. Each is shown with
# the seconds since the first one. The first that fails is the last. Standard error shows them, so that nothing enters a `$(...)`.
lay_commands() {
    {
        cat <<'END'
began="$EPOCHREALTIME"
show() { printf '\n[%5.1f s] $ %s\n' "$(awk "BEGIN { print $EPOCHREALTIME - $began }")" "${1%%$'\n'*}" >&2; }
set -eT
trap 'show "$BASH_COMMAND"' DEBUG
END
        cat
    } >"$SYSTEM$1"
}

# In the root's mounts, with the files, programs and devices of this machine.
beside() { nsenter --target "$INIT" --mount "$@"; }
booted() { nsenter --target "$INIT" --mount --pid --cgroup --uts --ipc --net --root "${CLEAN[@]}" "$@"; }
journal() { booted journalctl --unit tidegate --no-pager --output cat "$@"; }
property() { booted systemctl show --property "$1" --value tidegate; }

boot() {
    local tries=0 network=()
    if "${OWN_NETWORK:-false}"; then network=(unshare --net); fi
    "${network[@]}" "$ROOT/cross/tests/boot" "$SYSTEM" "$GROUP" </dev/null >"$PLACE/boot.log" 2>&1 &
    BOOT=$!
    until INIT="$(pgrep --parent "$BOOT" --exact systemd)" && booted systemctl is-system-running --wait >/dev/null 2>&1; do
        kill -0 "$BOOT" 2>/dev/null || die "systemd does not start in the root, see $PLACE/boot.log"
        tries=$((tries + 1))
        if [ "$tries" -ge $((PATIENCE_SECS * 5)) ]; then die "systemd does not come up in the root"; fi
        sleep 0.2
    done
}

unboot() {
    # In a trap, a bare `return` has the exit code of the script, which would end the trap before the next machine.
    if [ -z "$BOOT" ]; then return 0; fi
    # Takes its child along, systemd, and that is the end of every process of the namespace.
    kill -KILL "$BOOT" 2>/dev/null || true
    wait "$BOOT" 2>/dev/null || true
    BOOT=
    local group
    group="$(findmnt --noheadings --types cgroup2 --output TARGET | head -n 1)/$GROUP"
    while [ -d "$group" ] && ! find "$group" -depth -type d -exec rmdir {} + 2>/dev/null; do sleep 0.1; done
}
