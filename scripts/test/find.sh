#!/usr/bin/env bash
# Prints the path of something that tests need, for Rust, Python and the scripts alike. Hearth's own programs are brought
# up to date first. For anything else that is missing, it exits with 1 and names the command that installs it.
#
# usage: scripts/test/find.sh python [MODULE...]           a Python with Pyro, and with these modules of the slow tests
#        scripts/test/find.sh tool PURPOSE NAME...         programs that `scripts/setup.sh PURPOSE` installs
#        scripts/test/find.sh sshd                         the tree with sshd that the tests' hosts lay over /usr
#        scripts/test/find.sh programs [dev|release|test]  the directory of hearthd and nsctl, in this profile
#        scripts/test/find.sh mutants                      that of the programs with injected bugs
#        scripts/test/find.sh release                      that of the last release
set -euo pipefail
cd "$(dirname "$0")/../.."
cache=${XDG_CACHE_HOME:-$HOME/.cache}/hearth
venv=${HEARTH_VENV:-$cache/venv}

fail() {
    echo "$*" >&2
    exit 1
}

# If the variable is set, prints its directory and exits.
exit_if_given() { # a variable, the programs that the directory must have
    local program
    [ -n "${!1:-}" ] || return 0
    for program in "${@:2}"; do
        [ -x "${!1}/$program" ] || fail "$1 names '${!1}', which has no $program; unset it to have one built"
    done
    exec realpath -s "${!1}"
}

# Cargo sets these for a test. Build scripts watch them, so another cargo would compile their crates again.
unset "${!CARGO_PKG_@}" "${!CARGO_MANIFEST_@}" OUT_DIR

case ${1:-} in
    python)
        python=${HEARTH_TEST_PYTHON:-$venv/bin/python}
        [ $# = 1 ] && purpose="test" || purpose=full
        cure="run: scripts/setup.sh $purpose"
        [ -z "${HEARTH_TEST_PYTHON:-}" ] || cure="unset HEARTH_TEST_PYTHON, or run: $python -m pip install -r scripts/requirements/$purpose.txt"
        found=$(command -v "$python") || fail "there is no $python; $cure"
        missing=$("$found" -c 'import importlib.util as u, sys; print(*(m for m in sys.argv[1:] if not u.find_spec(m)), sep=", ")' \
            Pyro4 Pyro5 cloudpickle dill eventlet gevent msgpack pytest xdist yaml "${@:2}") || fail "$python does not run; $cure"
        [ -z "$missing" ] || fail "$python lacks $missing; $cure"
        realpath -s "$found"
        ;;
    tool)
        for name in "${@:3}"; do
            PATH=$cache/tools/bin:$venv/bin:$cache/eslint/node_modules/.bin:$PATH:/usr/sbin:/sbin command -v "$name" ||
                fail "there is no $name; run: scripts/setup.sh $2"
        done
        ;;
    sshd)
        [ -x "$cache/tools/sshd/usr/sbin/sshd" ] || fail "there is no sshd in $cache/tools; run: scripts/setup.sh full"
        echo "$cache/tools/sshd/usr"
        ;;
    programs)
        exit_if_given HEARTH_BIN_DIR hearthd nsctl
        target=$(scripts/build/target_dir.sh)
        # With an example among the targets, the crates get the features of `cargo test`, and are not compiled again.
        build=(build --quiet --locked --workspace --bins --example features)
        # By default, the profile in which less is left to compile.
        [[ -e $target/debug/hearthd && ! -e $target/test ]] && profile=dev || profile="test"
        case ${2:-$profile} in
            dev) cargo "${build[@]}" && echo "$target/debug" ;;
            release) cargo "${build[@]}" --release && echo "$target/release" ;;
            test) scripts/test/cargo.sh "${build[@]}" && echo "$target/test/release" ;;
            *) fail "unknown profile '$2': expected dev, release or test" ;;
        esac
        ;;
    mutants)
        exit_if_given HEARTH_MUTANT_BIN_DIR hearthd hearth-jepsen-tests
        programs=$(scripts/build/target_dir.sh)/mutants/bin
        scripts/test/mutants.sh "$programs" && echo "$programs"
        ;;
    release)
        exit_if_given HEARTH_PREVIOUS_BIN_DIR hearthd nsctl
        # A test compares this table with tests/releases.
        exec scripts/release/earlier.sh "$(grep -oP '\| commit .\K[0-9a-f]+' docs/reference/stability.md | tail -n 1)"
        ;;
    *)
        sed -n 's/^# \(usage: \|       \)/\1/p' scripts/test/find.sh >&2
        exit 2
        ;;
esac
