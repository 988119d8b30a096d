# shellcheck shell=bash
# An operator who pastes commands on several machines: a plain user with sudo. Each machine is a copy of the root in `PLACE`, booted by
# system.sh. All share the caller's network, and `PLACE/usb` as /mnt/usb.

readonly OPERATOR=pi
# What the last commands have printed.
readonly PRINTED="$PLACE/printed"
declare -A BOOT_OF=() INIT_OF=()
MACHINE=

# `on MACHINE`: the functions of this file and of system.sh mean that machine from now on.
on() {
    MACHINE="$1"
    SYSTEM="$PLACE/machines/$1"
    # shellcheck disable=SC2034 # for system.sh
    GROUP="tidegate-$1-$$"
    BOOT="${BOOT_OF[$1]:-}"
    INIT="${INIT_OF[$1]:-}"
}

power_on() {
    boot
    BOOT_OF[$MACHINE]="$BOOT"
    INIT_OF[$MACHINE]="$INIT"
    beside mount --bind "$PLACE/usb" "$SYSTEM/mnt/usb"
}

power_off() {
    unboot
    BOOT_OF[$MACHINE]=
}

power_off_all() {
    # The current machine comes first, because its boot may have failed before it was noted.
    if [ -n "$MACHINE" ]; then power_off; fi
    local machine
    for machine in "${!BOOT_OF[@]}"; do
        on "$machine"
        power_off
    done
}

# `new_machine MACHINE`: a fresh system takes the place of the machine of that name.
new_machine() {
    on "$1"
    power_off
    rm -rf "$SYSTEM"
    mkdir -p "$SYSTEM/mnt/usb" "$PLACE/usb"
    cp --archive "$PLACE/system/." "$SYSTEM"
    echo "$1" >"$SYSTEM/etc/hostname"
    echo "127.0.0.1 localhost $1 broker.example.com" >"$SYSTEM/etc/hosts"
    chroot "$SYSTEM" "${CLEAN[@]}" useradd --create-home "$OPERATOR"
    echo "$OPERATOR ALL=(ALL) NOPASSWD: ALL" >"$SYSTEM/etc/sudoers.d/$OPERATOR"
    power_on
}

# `attempt COMMANDS`: runs them in a login shell, until one fails.
attempt() {
    lay_commands /opt/commands <<<"$1"
    booted timeout $((2 * PATIENCE_SECS)) runuser --login "$OPERATOR" --command 'bash /opt/commands' </dev/null >"$PRINTED" 2>&1
}

# `enter COMMANDS [EXIT_CODE]`
enter() {
    local code=0
    attempt "$1" || code=$?
    cat "$PRINTED"
    [ "$code" -eq "${2:-0}" ] || die "FAILED: exit code $code on the $MACHINE, and not ${2:-0}"
}

# `eventually COMMANDS`: repeats them until they succeed.
eventually() {
    local deadline=$((SECONDS + PATIENCE_SECS))
    until attempt "$1" || [ "$SECONDS" -ge "$deadline" ]; do sleep 0.5; done
    enter "$1"
}

# `follow PAGE TEXT [EXIT_CODE]`: enters that block.
follow() {
    local commands
    commands="$(block "$1" "$2")"
    enter "$commands" "${3:-0}"
}

# `remedy START`: the printed command that begins like this, with the lines that it continues in.
remedy() {
    awk -v start="$1" '
        !found && index($0, start) { found = 1; $0 = substr($0, index($0, start)) }
        found { print; if (!/\\$/) exit }
        END { exit !found }' "$PRINTED" || die "FAILED: no remedy begins with: $1"
}

# Whether the last commands have printed the text, however it was wrapped. The commands themselves do not count.
has_printed() { [[ "$(grep --invert-match '^\[.* s\] \$ ' "$PRINTED" | tr --squeeze-repeats '[:space:]' ' ')" == *"$1"* ]]; }
sees() { has_printed "$1" || die "FAILED: not printed: $1"; }
sees_no() { ! has_printed "$1" || die "FAILED: printed: $1"; }
