#!/usr/bin/env bash
# Runs ruff, mypy, shellcheck and ESLint on all files that lint-exempt.txt does not list, actionlint on the workflows, and
# ansible-lint on the playbook; without FILEs, also rustfmt, clippy and rustdoc. Tests need no type annotations.
# Needs `scripts/setup.sh lint`.
#
# usage: scripts/test/lint.sh [FILE...]
set -euo pipefail
cd "$(dirname "$0")/../.."

cache=${XDG_CACHE_HOME:-$HOME/.cache}/hearth
PATH=$cache/tools/bin:${HEARTH_VENV:-$cache/venv}/bin:$cache/eslint/node_modules/.bin:$PATH
scripts/test/find.sh tool lint ruff mypy shellcheck eslint > /dev/null

files=("$@")
if [ $# = 0 ]; then
    listed=$(git ls-files -z --cached --others --exclude-standard | tr '\0' '\n' | grep -vxFf scripts/test/lint-exempt.txt)
    mapfile -t files <<< "$listed"
fi

python=() typed=() shell=() javascript=() workflows=() playbooks=()
for file in "${files[@]}"; do
    [ -f "$file" ] || continue
    case $file in
        tests/*.py | */tests/*.py | */test_*.py | */conftest.py) python+=("$file") ;;
        *.py) python+=("$file") typed+=("$file") ;;
        *.js | *.cjs | *.mjs | *.html) javascript+=("$(realpath "$file")") ;;
        .github/workflows/*) workflows+=("$file") ;;
        deploy/ansible/*.yml) playbooks+=("$file") ;;
        *.sh) shell+=("$file") ;;
        *.rs | *.md) ;;
        *) ! head -c 30 "$file" | grep -qaE '^#!.*[/ ](ba)?sh\b' || shell+=("$file") ;;
    esac
done

status=0
check() { # the name of a list of files, a command
    local -n list=$1
    echo "$2: ${#list[@]} files"
    [ ${#list[@]} = 0 ] || "${@:2}" "${list[@]}" || status=1
}
check python ruff check --quiet --no-cache
check typed mypy --cache-dir=/dev/null --follow-imports=silent --no-error-summary
check shell shellcheck
[ ${#playbooks[@]} = 0 ] || scripts/test/find.sh tool lint ansible-lint > /dev/null
ANSIBLE_HOME=$cache/ansible check playbooks ansible-lint -q --offline --strict --nocolor < /dev/null
# ESLint ignores files outside of its working directory.
root=$PWD
cd /
NODE_PATH=$cache/eslint/node_modules check javascript eslint --max-warnings 0 --config "$root/scripts/test/eslint.config.cjs"
cd "$root"
if command -v actionlint > /dev/null; then
    check workflows actionlint
else
    echo "skipped: there is no actionlint"
    [ "${CI:-}" != true ] || status=1
fi
[ $# = 0 ] || exit $status

loadgen=(--manifest-path scripts/measure/loadgen/Cargo.toml)
echo "rustfmt: the workspace, the load generator"
cargo fmt --all --check || status=1
cargo fmt "${loadgen[@]}" --check || status=1
# The rest takes minutes.
[ $status = 0 ] || exit $status
export CARGO_BUILD_WARNINGS=deny
echo "clippy: the workspace, the load generator"
scripts/test/cargo.sh clippy --quiet --locked --workspace --all-targets || status=1
cargo clippy "${loadgen[@]}" --target-dir "$(scripts/build/target_dir.sh)/loadgen" --quiet --locked --all-targets || status=1
echo "rustdoc: the workspace"
scripts/test/cargo.sh doc --quiet --locked --workspace --no-deps || status=1
exit $status
