# Shared by the scripts in cross and by tests/run: targets, tools, and how cargo is called for a target.
#
# Everything that is installed is named when it is installed: Debian packages (with sudo), Rust targets (with rustup), and
# zig with cargo-zigbuild from PyPI into a folder of their own below the build folder. zig is linker, C compiler and C
# library in one, for every target, so no cross compiler is needed.

# The oldest C library that the dynamically linked builds run on: that of Debian 11.
readonly GLIBC_MIN=2.31
readonly ZIG_VERSION=0.17.1
readonly ZIGBUILD_VERSION=0.24.1
# The Rust that the manifest asks for.
readonly RUST_MIN=1.90
# The memory for one compiler. That of our largest crate takes 1.1 GB.
readonly COMPILER_MIB=1200
# What tests/run turns on in our crates. It only opens their insides to tests. cross/try takes it too, so no library is built twice.
readonly TEST_FEATURES=(--workspace --features "simulation tidegate-broker/simulation tidegate-model/testing tidegate-access/testing"
    --features "tidegate-mqtt/testing tidegate-stomp/testing")
# Where the kernel is told which emulator runs which programs.
readonly BINFMT=/proc/sys/fs/binfmt_misc

ROOT="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
CARGO_TARGET_DIR="$(realpath --canonicalize-missing --no-symlinks "${CARGO_TARGET_DIR:-$ROOT/target}")"
export CARGO_TARGET_DIR
# Incremental compilation slows the first build, and takes gigabytes. For daily work, set this to 1.
export CARGO_INCREMENTAL="${CARGO_INCREMENTAL:-0}"
readonly ROOT CROSS_DIR="$CARGO_TARGET_DIR/cross"
readonly TOOLS="$CROSS_DIR/tools-$ZIG_VERSION-$ZIGBUILD_VERSION"

# shellcheck source=guided.sh
source "$ROOT/cross/guided.sh"

say() { printf '\n== %s\n' "$*"; }
die() {
    printf '%s: %s\n' "$0" "$*" >&2
    exit 1
}
# `die_with_line SENTENCE COMMAND`: the command has a line of its own, to be pasted.
die_with_line() { die "$1"$'\n\n'"    $2"$'\n'; }
has() { command -v "$1" >/dev/null 2>&1; }

version() { sed -n 's/^version = "\(.*\)"/\1/p' "$ROOT/Cargo.toml" | head -n1; }

# The time that all files of a release bear: that of the commit.
set_time() {
    if [ -z "${SOURCE_DATE_EPOCH:-}" ]; then
        SOURCE_DATE_EPOCH="$(git -C "$ROOT" log -1 --format=%ct 2>/dev/null || stat -c %Y "$ROOT/Cargo.lock")"
    fi
    export SOURCE_DATE_EPOCH
}

# The triple that a name stands for.
target_of() {
    case "$1" in
    arm64) echo aarch64-unknown-linux-gnu ;;
    armhf) echo armv7-unknown-linux-gnueabihf ;;
    armv6) echo arm-unknown-linux-gnueabihf ;;
    amd64) echo x86_64-unknown-linux-gnu ;;
    arm64-static) echo aarch64-unknown-linux-musl ;;
    armhf-static) echo armv7-unknown-linux-musleabihf ;;
    armv6-static) echo arm-unknown-linux-musleabihf ;;
    amd64-static) echo x86_64-unknown-linux-musl ;;
    aarch64-unknown-linux-gnu | armv7-unknown-linux-gnueabihf | arm-unknown-linux-gnueabihf | x86_64-unknown-linux-gnu | \
        aarch64-unknown-linux-musl | armv7-unknown-linux-musleabihf | arm-unknown-linux-musleabihf | \
        x86_64-unknown-linux-musl) echo "$1" ;;
    *) die "unknown target \"$1\"; known are arm64, armhf, armv6, amd64, each of them with -static, and their triples" ;;
    esac
}

# What zigbuild is told: the triple, with the C library's version where there is one.
pinned() {
    case "$1" in
    *-gnu*) echo "$1.$GLIBC_MIN" ;;
    *) echo "$1" ;;
    esac
}

# The name under which the kernel knows the emulator of a target; nothing for this machine's own.
binfmt_of() {
    case "$1" in
    aarch64-*) echo qemu-aarch64 ;;
    arm*) echo qemu-arm ;;
    esac
}

# The program of that emulator. Newer systems link qemu-user statically, and have dropped the ending.
emulator_of() {
    local name
    name="$(binfmt_of "$1")"
    if [ -n "$name" ] && has "$name-static"; then echo "$name-static"; else echo "$name"; fi
}

# `install_emulators PACKAGE...`: qemu-user-static, or these packages on a system without it.
install_emulators() {
    if has apt-get && can_be_root; then as_root "$ROOT/cross/install-packages"; fi
    if [ -n "$(candidate_of qemu-user-static)" ]; then set -- qemu-user-static; fi
    install_packages "$@"
}

# Where the dynamic loader and the C library of a target lie.
sysroot_of() {
    case "$1" in
    aarch64-*-gnu) echo /usr/aarch64-linux-gnu ;;
    arm*-gnueabihf) echo /usr/arm-linux-gnueabihf ;;
    esac
}

# Installs those libraries.
need_sysroot() {
    local packages=() sysroot
    sysroot="$(sysroot_of "$1")"
    case "$sysroot" in
    *aarch64*) [ -e "$sysroot/lib/libc.so.6" ] || packages+=(libc6-arm64-cross libgcc-s1-arm64-cross) ;;
    *arm*) [ -e "$sysroot/lib/libc.so.6" ] || packages+=(libc6-armhf-cross libgcc-s1-armhf-cross) ;;
    esac
    if [ "${#packages[@]}" -gt 0 ]; then install_packages "${packages[@]}"; fi
}

# Sets RUNNER to the words in front of a program for the target: its emulator, or none. Installs what that takes.
need_runner() {
    RUNNER=()
    if [ -z "$(emulator_of "$1")" ]; then return; fi
    has "$(emulator_of "$1")" || install_emulators qemu-user
    need_sysroot "$1"
    RUNNER=("$(emulator_of "$1")" -L "$(sysroot_of "$1")")
}

# Has the kernel hand programs of a target to their emulator.
need_emulator() {
    local target="$1" name
    name="$(binfmt_of "$target")"
    if [ -z "$name" ]; then return; fi
    [ -e "/usr/lib/binfmt.d/$name.conf" ] || install_emulators qemu-user qemu-user-binfmt
    if [ ! -e "$BINFMT/register" ]; then
        say "mounting $BINFMT"
        as_root mount -t binfmt_misc binfmt_misc "$BINFMT"
    fi
    if [ ! -e "$BINFMT/$name" ]; then as_root cp "/usr/lib/binfmt.d/$name.conf" "$BINFMT/register"; fi
    [ -e "$BINFMT/$name" ] || die "the kernel does not hand programs for $target to $(emulator_of "$target")"
}

# Emulated processor: the oldest that the target is for, so that a newer instruction is caught.
emulated_cpu_of() {
    case "$1" in
    aarch64-*) echo cortex-a53 ;;
    armv7-*) echo cortex-a7 ;;
    arm-*) echo arm1176 ;;
    esac
}

# This is where sudo asks for a password. It fails at once if it needs one and has no terminal.
can_be_root() { [ "$(id -u)" -eq 0 ] || { has sudo && sudo true; }; }

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo "$@"; fi
}

# Installs Debian packages, and starts none of their services. Call it before a build: it may ask for a password, or fail.
install_packages() {
    has apt-get || die "these packages are missing, by the names that Debian gives them: $*"
    say "installing packages: $*"
    can_be_root || die_with_line "that needs root or sudo. Run this as root, and try again:" "$(printf %q "$ROOT")/cross/install-packages $*"
    as_root "$ROOT/cross/install-packages" "$@"
}

# `install_missing FUNCTION...`: installs the packages that they print, all at once.
install_missing() {
    local packages list
    mapfile -t packages < <(for list in "$@"; do "$list"; done)
    if [ "${#packages[@]}" -gt 0 ]; then install_packages "${packages[@]}"; fi
}

missing_mosquitto() {
    has mosquitto || [ -x /usr/sbin/mosquitto ] || echo mosquitto
    has mosquitto_pub || echo mosquitto-clients
}

# Ubuntu's debootstrap comes without the keys of Debian.
missing_debootstrap() {
    has debootstrap || echo debootstrap
    [ -e /usr/share/keyrings/debian-archive-keyring.gpg ] || echo debian-archive-keyring
}

# `check_filters LIST FILTER...`: each filter matches a test in LIST, which is the output of `--list`. A test program itself passes
# when a filter matches nothing, so a renamed test would drop out unnoticed.
check_filters() {
    local names filter
    names="$(sed -n 's/: test$//p' <<<"$1")"
    for filter in "${@:2}"; do
        grep --quiet --fixed-strings -- "${filter#--skip=}" <<<"$names" || die "the filter \"$filter\" matches no test; correct it or remove it"
    done
}

# `at_least 1.90 1.95.0`: the second version is not older.
at_least() { [ "$(printf '%s\n%s\n' "$1" "$2" | sort -V | head -n1)" = "$1" ]; }

rust_is_new_enough() {
    has cargo && has rustc && at_least "$RUST_MIN" "$(rustc --version | cut -d' ' -f2)"
}

# The version of a package that apt would install; nothing if it has none.
candidate_of() { LC_ALL=C apt-cache policy "$1" 2>/dev/null | sed -n 's/ *Candidate: \([0-9]\)/\1/p'; }

# Debian's newest Rust with the sources of its standard library, or else the system's rustup, if it has either.
install_packaged_rust() {
    say "looking for Rust $RUST_MIN or newer among this system's packages"
    can_be_root || return 0
    as_root "$ROOT/cross/install-packages"
    if at_least "$RUST_MIN" "$(candidate_of rustc-web)"; then
        install_packages rustc-web cargo-web rust-web-src
    elif [ -n "$(candidate_of rustup)" ]; then
        install_packages rustup && rustup default stable
    fi
}

# The command that gives this user a current Rust.
rust_remedy() {
    if has rustup; then
        printf 'rustup toolchain install stable && rustup override set stable --path %q' "$ROOT"
        return
    fi
    local fetch="curl --proto '=https' --tlsv1.2 -sSf"
    if ! has curl && has wget; then
        fetch="wget -qO-"
    elif ! has curl && has apt-get; then
        local install="apt-get install -y curl"
        if has sudo; then fetch="sudo $install && $fetch"; else fetch="su -c '$install' && $fetch"; fi
    fi
    printf '%s https://sh.rustup.rs | sh -s -- -y && . %q' "$fetch" "${CARGO_HOME:-$HOME/.cargo}/env"
}

# The smallest of some numbers.
least() { printf '%s\n' "$@" | sort -n | sed -n 1p; }

# The MiB that are available on this machine, or the limit of its container if that is less.
available_mib() {
    local mib file bytes
    mib="$(awk '$1 == "MemAvailable:" { print int($2 / 1024) }' /proc/meminfo)"
    for file in /sys/fs/cgroup/{memory.max,memory/memory.limit_in_bytes}; do
        if bytes="$(grep --no-messages '^[0-9]' "$file")"; then mib="$(least "$mib" $((bytes >> 20)))"; fi
    done
    echo "$mib"
}

# Cargo starts a compiler for each core, whatever the memory. The user's own CARGO_BUILD_JOBS wins.
cap_compilers() {
    local jobs=$(($(available_mib) / COMPILER_MIB))
    if [ "$jobs" -lt "$(nproc)" ]; then export CARGO_BUILD_JOBS="${CARGO_BUILD_JOBS:-$((jobs > 1 ? jobs : 1))}"; fi
}

# Cargo and rustc, ready to build. An older Rust that the user has is never replaced.
need_rust() {
    cap_compilers
    rust_is_new_enough && return
    # rustup's installer changes PATH only for later logins.
    PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
    # After a failure, too, the user needs the remedy below.
    if ! has rustc && has apt-get; then install_packaged_rust || true; fi
    rust_is_new_enough || die_with_line "Rust $RUST_MIN or newer is needed. Run this, and try again:" "$(rust_remedy)"
}

# A C compiler for build scripts of this machine, certificates for cargo.
missing_c_compiler() {
    has cc || printf '%s\n' gcc libc6-dev
    if has apt-get && [ ! -e /etc/ssl/certs/ca-certificates.crt ]; then echo ca-certificates; fi
}

need_c_compiler() { install_missing missing_c_compiler; }

# `build_and_run PROFILE ARGUMENT...`: ends in the program for this machine. Without an argument it serves.
build_and_run() {
    local profile="$1" features=()
    shift
    if [ "$profile" = dev ]; then features=("${TEST_FEATURES[@]}"); fi
    need_c_compiler
    need_rust
    cargo build --manifest-path "$ROOT/Cargo.toml" --locked --profile "$profile" "${features[@]}" --bin tidegate
    exec "$CARGO_TARGET_DIR/${profile/dev/debug}/tidegate" "${@:-run}"
}

# A C compiler, and Python for zig.
need_host_tools() {
    need_c_compiler
    if ! has python3 || ! python3 -c 'import venv, ensurepip' 2>/dev/null; then install_packages python3 python3-venv; fi
}

need_zig() {
    if [ ! -x "$TOOLS/bin/cargo-zigbuild" ]; then
        say "installing ziglang $ZIG_VERSION and cargo-zigbuild $ZIGBUILD_VERSION into $TOOLS"
        rm -rf "$TOOLS"
        python3 -m venv "$TOOLS"
        "$TOOLS/bin/pip" install -q --disable-pip-version-check --no-cache-dir \
            "ziglang==$ZIG_VERSION" "cargo-zigbuild==$ZIGBUILD_VERSION"
    fi
    export PATH="$TOOLS/bin:$PATH"
}

# Where the sources of the standard library lie, if they do.
std_sources() {
    local sources
    sources="$(rustc --print sysroot)/lib/rustlib/src/rust/library"
    if [ -d "$sources" ]; then echo "$sources"; fi
}

has_std() { compgen -G "$(rustc --print sysroot)/lib/rustlib/$1/lib/libstd-*" >/dev/null; }

# Whether the compiler in use is rustup's. If Debian's comes first in PATH, it does not see what rustup installs.
uses_rustup() { has rustup && [[ "$(rustup which rustc 2>/dev/null)" == "$(rustc --print sysroot)"/* ]]; }

# Sets STD_ARGS to nothing when the target's standard library is there or can be had, else to what builds it. On 32-bit
# musl it is always built, for musl 1.2. That has not been shown to carry the clock past 2038: see "Limits" in README.md.
need_std() {
    local target="$1"
    STD_ARGS=()
    unset RUSTC_BOOTSTRAP RUST_LIBC_UNSTABLE_MUSL_V1_2_3
    if [[ "$target" != arm*musl* ]]; then
        has_std "$target" && return
        if uses_rustup; then
            say "installing the standard library for $target"
            if rustup target add "$target"; then return; fi
            echo "$0: it cannot be had from here; it is built instead"
        fi
    fi
    if [ -z "$(std_sources)" ]; then
        if uses_rustup; then
            say "installing the sources of the standard library"
            rustup component add rust-src
        else
            install_packages rust-web-src
        fi
    fi
    [ -n "$(std_sources)" ] || die "the sources of the standard library of $(rustc --version) are missing"
    export RUSTC_BOOTSTRAP=1
    if [[ "$target" == arm*musl* ]]; then export RUST_LIBC_UNSTABLE_MUSL_V1_2_3=1; fi
    STD_ARGS=("-Zbuild-std=std,panic_abort")
}

# `cross_cargo COMMAND TARGET ARGUMENT...`: cargo with zig as linker and C compiler.
cross_cargo() {
    local command="$1" target="$2"
    shift 2
    cargo-zigbuild "$command" --target "$(pinned "$target")" "${STD_ARGS[@]}" "$@"
}

prepare() {
    need_host_tools
    need_rust
    need_zig
    mkdir -p "$CROSS_DIR"
}

# `write_notices FOLDER ARGUMENT...` of cross/notices: writes notices.gz, and the bill of materials sbom.cdx.json.
write_notices() {
    local zig
    zig="$("$TOOLS/bin/python" -c 'import ziglang; print(ziglang.__path__[0])')"
    env -u RUSTC_BOOTSTRAP "$ROOT/cross/notices" --zig "$zig" --sbom "$1/sbom.cdx.json" "${@:2}" | gzip -9n >"$1/notices.gz"
}

# Where the program for a target lies, once it is built.
program_of() { echo "$CARGO_TARGET_DIR/$1/dist/tidegate"; }

# `compile TARGET FLAG ARGUMENT...`: the profile that ships, with a flag for each crate (or ""), and more arguments of `cargo rustc`.
# No folder of this machine is written into the program, so that every folder makes the same bytes.
compile() {
    local flags=() options=(--locked --profile dist --bin tidegate) crates="${CARGO_HOME:-$HOME/.cargo}/registry/src"
    # The 32-bit targets have no vector unit enabled, so the manifest's level 3 for the last crate would mainly make them larger.
    if [[ "$1" == arm* ]]; then options+=('--config=profile.dist.package.tidegate.opt-level="s"'); fi

    read -ra flags <<<"${RUSTFLAGS:-}"
    flags+=(${2:+"$2"} "--remap-path-prefix=$ROOT=." "--remap-path-prefix=$CARGO_TARGET_DIR=target" "--remap-path-prefix=$crates=crates")
    # Where the sources of the standard library are not installed, rustc gives them this name.
    flags+=("--remap-path-prefix=$(rustc --print sysroot)/lib/rustlib/src/rust=/rustc/$(rustc -vV | sed -n 's/^commit-hash: //p')")

    (cd "$ROOT" && CARGO_ENCODED_RUSTFLAGS="$(IFS=$'\x1f' && printf %s "${flags[*]}")" cross_cargo rustc "$1" "${options[@]}" "${@:3}")
}

# The program as it ships, for one target.
build_program() {
    local target="$1" last=()
    need_std "$target"
    # The build of ring watches this variable: without it, a build after a package would begin again.
    set_time
    # rustc's own start-up objects come with its ready-made library only; zig has others.
    if [ "${#STD_ARGS[@]}" -gt 0 ] && [[ "$target" == *musl* ]]; then last=(-- -Clink-self-contained=no); fi
    if is_guided "$target"; then
        build_guided "$target"
    else
        say "building tidegate for $target"
        compile "$target" "" "${last[@]}"
    fi
    if grep --quiet --fixed-strings --regexp="${CARGO_HOME:-$HOME/.cargo}/" "$(program_of "$target")"; then
        die "the program for $target names folders of this machine, so elsewhere it will be another one"
    fi
}

# Sets LOAD to the load generator of tests/bench. It is built unless TIDEGATE_LOAD names it.
build_load() {
    LOAD="${TIDEGATE_LOAD:-$CARGO_TARGET_DIR/release/examples/tidegate-load}"
    if [ -z "${TIDEGATE_LOAD:-}" ]; then
        need_c_compiler
        need_rust
        (cd "$ROOT" && cargo build --locked --release --config=profile.release.package.tidegate-load.opt-level=3 --package tidegate-load --examples)
    fi
    [ -x "$LOAD" ] || die "$LOAD is not a program"
}

# `block PAGE TEXT`: the first code block of a page of the manual that contains the text.
block() {
    awk -v RS='```' -v text="$2" '
        NR % 2 == 0 && index($0, text) { sub(/^[a-z]*\n/, ""); printf "%s", $0; found = 1; exit }
        END { exit !found }' "$ROOT/docs/$1" || die "no block of docs/$1 has: $2"
}
