# shellcheck shell=bash
# Profile-guided builds, read by lib.sh. "Guided builds" in README.md describes the passes and the variables.

readonly GUIDED_DIR="$CROSS_DIR/guided"
declare -rA GUIDED_NAMES=([aarch64-unknown-linux-gnu]=arm64 [x86_64-unknown-linux-gnu]=amd64)
# A site makes fewer calls in a minute than a flood in a second, so its counts are multiplied.
readonly SITE_WEIGHT=10
if [ -n "${PROFILES:-}" ]; then PROFILES="$(realpath --canonicalize-missing "$PROFILES")"; fi

is_guided() { [[ -n "${GUIDED_NAMES[$1]:-}" && ("${GUIDED:-0}" != 0 || -n "${PROFILES:-}") ]]; }
# `profile_of TARGET [FOLDER]`
profile_of() { echo "${2:-$GUIDED_DIR}/tidegate-$(version)-${GUIDED_NAMES[$1]}.profdata"; }
llvm_major() { sed -n 's/.*LLVM version:\? \([0-9]*\).*/\1/p'; }

missing_for_training() {
    has openssl || echo openssl
    has ss || echo iproute2
}

# All that the build of a target needs if it is guided. Sets LLVM_PROFDATA.
need_guide() {
    is_guided "$1" || return 0
    if [ -n "${PROFILES:-}" ]; then
        [ -s "$(profile_of "$1" "$PROFILES")" ] || die "$(profile_of "$1" "$PROFILES") is missing or empty. Download it from the release page, or unset PROFILES to train anew"
        return
    fi

    if [ -z "${LLVM_PROFDATA:-}" ]; then
        LLVM_PROFDATA="$(dirname "$(rustc --print target-libdir)")/bin/llvm-profdata"
        if [ ! -x "$LLVM_PROFDATA" ] && uses_rustup; then say "installing llvm-tools" && { rustup component add llvm-tools || true; }; fi
    fi
    [ "$("$LLVM_PROFDATA" merge --version 2>/dev/null | llvm_major)" = "$(rustc -vV | llvm_major)" ] ||
        die "$LLVM_PROFDATA is missing, or not of the compiler's LLVM $(rustc -vV | llvm_major). Install that version of llvm-tools from rustup or conda-forge, and name its llvm-profdata in LLVM_PROFDATA"

    need_std "$1"
    compgen -G "$(rustc --print target-libdir --target "$1")/libprofiler_builtins-*" >/dev/null ||
        die_with_line "a guided build needs the profiler runtime of rustup's standard library. With a Rust from rustup, run this, and try again:" "rustup target add $1"
    need_runner "$1"
    install_missing missing_mosquitto missing_for_training
}

# The first pass has its own build folder, so that an instrumented program never lies where one is shipped from.
make_profile() {
    local target="$1" counts="$GUIDED_DIR/counts" linker="CARGO_TARGET_${1//-/_}_LINKER"
    say "instrumenting tidegate for $target"
    ZIG_VARIABLE="${linker^^}" compile "$target" -Cprofile-generate --target-dir "$GUIDED_DIR" -- "-Clinker=$ROOT/cross/link-instrumented" -Clinker-flavor=gcc
    build_load

    say "training tidegate for $target"
    rm -rf "$counts" "$(profile_of "$target")"
    QEMU_CPU="$(emulated_cpu_of "$target")" python3 -B "$ROOT/tests/bench/train" "$counts" "$LOAD" "${RUNNER[@]}" "$GUIDED_DIR/$target/dist/tidegate" ||
        die "the training has failed. Read its logs in $counts, and try again: the first pass is kept"
    "$LLVM_PROFDATA" merge --output "$(profile_of "$target")" "--weighted-input=$SITE_WEIGHT,$counts/sites" "$counts/floods" &&
        [[ "$("$LLVM_PROFDATA" show "$(profile_of "$target")")" =~ "Maximum function count: "[1-9] ]] ||
        die "the training has left no usable counts in $counts. The program writes them only at a clean stop: read the logs there, and check that the disk has room"
}

build_guided() {
    local target="$1" profile object="$GUIDED_DIR/$1.o" log="$GUIDED_DIR/$1.log"
    profile="$(profile_of "$target")"
    need_guide "$target"
    if [ -z "${PROFILES:-}" ]; then
        make_profile "$target"
    elif ! cmp --silent "$(profile_of "$target" "$PROFILES")" "$profile"; then
        install -D --mode=644 "$(profile_of "$target" "$PROFILES")" "$profile"
    fi

    say "building tidegate for $target, guided by $profile"
    compile "$target" "-Cprofile-use=$profile" -- "--emit=obj=$object" 2>&1 | tee "$log" >&2
    # The compiler only warns of a function that has changed, and is silent about one that the profile lacks. Hot ones get sections of their own.
    if grep --quiet 'hash mismatch\|warning.*\.profdata' "$log" || ! grep --quiet --text '\.text\.hot\.[[:alnum:]_$.]*tidegate_broker' "$object"; then
        rm "$(program_of "$target")"
        die "the compiler has not applied $profile. A profile fits only its own commit, target and compiler: take those of its release, or unset PROFILES to train anew"
    fi
    # tests/bench/report tells by this which build it measures.
    sha256sum <"$(program_of "$target")" >"$(program_of "$target").guided"
}
