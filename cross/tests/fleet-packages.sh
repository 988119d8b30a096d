# shellcheck shell=bash
# The scenes of fleet-test in which the fleet gets another package: a newer, a rebuilt, a broken and an older one.

# `offer_package SUFFIX BUILD`: the fleet gets a package with that suffix to its version, and with the word BUILD at its program's end.
offer_package() {
    local unpacked="$PLACE/unpacked"
    rm -rf "$unpacked"
    dpkg-deb --raw-extract "$PACKAGE" "$unpacked"
    sed -i "s/^Version: .*/&$1/" "$unpacked/DEBIAN/control"
    printf %s "$2" >>"$unpacked/usr/bin/tidegate"
    dpkg-deb -Znone --build "$unpacked" "$FLEET/tidegate_arm64.deb"
    rm -rf "$unpacked"
}

# `runs_package SUFFIX BUILD`
runs_package() {
    [ "$(booted dpkg-query --show --showformat='${Version} ${Status}' tidegate)" = "$(dpkg-deb --field "$PACKAGE" Version)$1 install ok installed" ] ||
        fail "$MACHINE has another package"
    [ "$(booted tail --bytes "${#2}" "/proc/$(property MainPID)/exe")" = "$2" ] || fail "$MACHINE runs another program than the build \"$2\""
}

upgrade() {
    offer_package +1 first
    of_site site-7 enter 'sudo chgrp tidegate /etc/tidegate/conf.d; sudo chmod 750 /etc/tidegate/conf.d'

    # The gateway has never loaded this mistake, and would not survive the restart of an installation.
    of_site site-7 enter 'echo mistyped = 1 | sudo tee /etc/tidegate/conf.d/own.toml'
    make_a_mistake true own.toml:1
    of_site site-7 enter 'sudo rm /etc/tidegate/conf.d/own.toml'

    roll_out
    of_all_sites runs_package +1 first
    of_site site-7 enter 'test "$(stat --format=%a /etc/tidegate/conf.d)" = 750'
    all_are_healthy 3
}

rebuild_the_package() {
    offer_package +1 second
    roll_out 0 '--limit site-7'
    of_site site-7 runs_package +1 second
}

# Only the new program can tell that it does not take the configuration.
offer_a_program_that_fails_its_check() {
    local unpacked="$PLACE/unpacked"
    dpkg-deb --raw-extract "$FLEET/tidegate_arm64.deb" "$unpacked"
    install /usr/bin/false "$unpacked/usr/bin/tidegate"
    dpkg-deb -Znone --build "$unpacked" "$FLEET/tidegate_arm64.deb"

    make_a_mistake true 'has failed its check'
    of_site site-7 runs_package +1 second
}

downgrade() {
    local option
    option="$(grep --only-matching -- '-e tidegate_downgrade=true' "$ROOT/docs/upgrade.md")"
    offer_package '' older
    make_a_mistake true "$option"

    roll_out 0 "$option --limit site-7"
    of_site site-7 runs_package '' older
}
