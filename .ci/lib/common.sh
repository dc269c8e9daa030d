# shellcheck shell=bash
# What the scripts in .ci share: the machine's set-up, the cached checkout, and timed steps.

export CI=true PATH=$PATH:/usr/sbin:/sbin
cache=$(realpath -m "${EUSTON_CI_CACHE:-/var/cache/euston-ci}")
# Some steps run as other users.
umask 022
# Without bytecode, each start of pip would compile it again.
unset PYTHONDONTWRITEBYTECODE

# install_packages [--extended]
# shellcheck disable=SC2120 # The scripts that run nightly tests pass the flag.
install_packages() {
    local missing packages
    missing=$(tests/missing-packages.sh "$@")
    read -ra packages <<<"$missing"
    command -v shellcheck >/dev/null || packages+=(shellcheck)
    command -v mkfs.ext4 >/dev/null || packages+=(e2fsprogs)
    if ((${#packages[@]})); then
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends "${packages[@]}"
    fi
    rustup --quiet target add wasm32-wasip1 wasm32-wasip2
    rustup --quiet component add clippy rustfmt
}

# enter_cache SCRIPT ARGS...: starts SCRIPT again in the cached checkout, and returns only there.
enter_cache() {
    local system
    if [[ ! ${EUSTON_CI_SOURCE:-} ]]; then
        if ((EUID != 0)); then
            echo "$1 needs root: sudo --preserve-env env \"PATH=\$PATH\" $*" >&2
            exit 2
        fi
        EUSTON_CI_CPU=$(cpu_seconds)
        export EUSTON_CI_CPU EUSTON_CI_SOURCE=$PWD EUSTON_CI_CACHE=$cache EUSTON_CI_STARTED=$EPOCHSECONDS
        install_packages
        system=$(rustc -V && cc --version && python3 -c 'import sys; print(sys.version, sys.base_prefix)' && node -v)
        EUSTON_CI_SYSTEM=$system exec python3 -B .ci/lib/cache.py "$cache" "$@"
    fi
    # shellcheck source=tests/background.sh
    . tests/background.sh
    SECONDS=$((EPOCHSECONDS - EUSTON_CI_STARTED))
    current_step="system packages and the cache" step_started=0 step_cpu=$EUSTON_CI_CPU
    : >"$scratch/tests"
    trap 'report $?; stop_background' EXIT
    trap 'exit 143' TERM
    configure_cargo
}

configure_cargo() {
    local config=${CARGO_HOME:-$HOME/.cargo}/config.toml
    export CARGO_HOME=$cache/cargo
    mkdir -p "$CARGO_HOME" target/tools wasm-examples/{target,dist}
    # It may name a mirror.
    rm -f "$CARGO_HOME/config.toml"
    [[ ! -e $config ]] || install -m 600 "$config" "$CARGO_HOME/"
    unset CARGO_TARGET_DIR
    # Clippy compiles the tests, because a separate `cargo clippy` would process every dependency again.
    # These are the variables that `cargo clippy -- -D warnings` sets.
    export RUSTC_WORKSPACE_WRAPPER=clippy-driver
    export CLIPPY_ARGS="-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__"
    # Unlike with .cargo/config.toml, the compiler also keeps the memory that it frees, so that the kernel clears each page once.
    export MALLOC_CONF=thp:always,metadata_thp:always,dirty_decay_ms:-1
    give_builds_to root
}

build_guests() {
    # The same two builds as in tests/run.sh, so that the cached guests stay valid.
    xargs wasm-examples/build.sh <tests/default-guests.txt
    xargs wasm-examples/build.sh --except <tests/default-guests.txt
}

# give_builds_to USER. Only root sees the outside tools, which a fresh clone lacks.
give_builds_to() {
    find "$CARGO_HOME" target wasm-examples/{target,dist} -path target/tools -prune -o ! -user "$1" -exec chown -h "$1:" {} +
    if [[ $1 == root ]]; then chmod 755 target/tools; else chmod 700 target/tools; fi
}

# without_root COMMAND...: runs it as a user that has the base system and Rust, and can write only the builds.
without_root() {
    local user=euston-ci home=$cache/home sysroot status=0
    id "$user" &>/dev/null || useradd --system --user-group --no-create-home --shell /usr/sbin/nologin "$user"
    # The toolchain is usually in a private home directory.
    sysroot=$(rustc --print sysroot)
    rm -rf "$home"
    install -d -o "$user" -g "$user" "$home"
    cp -a --link "$sysroot"/{bin,lib} "$home" 2>/dev/null || cp -a "$sysroot"/{bin,lib} "$home"
    give_builds_to "$user"
    setpriv --reuid "$user" --regid "$user" --clear-groups --no-new-privs \
        env -u XDG_RUNTIME_DIR -u XDG_CONFIG_HOME -u XDG_CACHE_HOME -u TMPDIR \
        HOME="$home" USER="$user" LOGNAME="$user" PATH="$home/bin:/usr/bin:/bin" "$@" || status=$?
    give_builds_to root
    rm -rf "$home"
    return "$status"
}

# The CPU time of the whole machine, which includes the processes that tests kill without waiting for them.
cpu_seconds() {
    awk -v ticks="$(getconf CLK_TCK)" '$1 == "cpu" { print int(($2 + $3 + $4 + $7 + $8) / ticks) }' /proc/stat
}

end_step() {
    printf '%6d s %6d CPU-s  %s\n' $((SECONDS - step_started)) $(($(cpu_seconds) - step_cpu)) "$current_step" >>"$scratch/steps"
}

step() {
    end_step
    current_step=$1 step_started=$SECONDS step_cpu=$(cpu_seconds)
    printf '\n=== %s (%s s so far)\n' "$1" "$SECONDS"
}

# timing_tests COMMAND...: keeps its output for the list of the slowest tests.
timing_tests() {
    EUSTON_TEST_TIMES=1 "$@" 2>&1 | tee -a "$scratch/tests"
}

# report STATUS
report() {
    end_step
    python3 .ci/lib/slowest.py <"$scratch/tests"
    printf '\nSteps:\n%s\n\n' "$(<"$scratch/steps")"
    if (($1 == 0)); then echo "Passed after $SECONDS s"; else echo "FAILED after $SECONDS s, in: $current_step"; fi
}
