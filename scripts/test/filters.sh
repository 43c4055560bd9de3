#!/usr/bin/env bash
# Fails if a `test(/PATTERN/)` in nextest's settings or in the test scripts matches no test, as after a rename. nextest
# itself objects only if a whole filter is empty. Give each alternative a pattern of its own, so that it is checked.
#
# usage: scripts/test/filters.sh [FILE...]
set -euo pipefail
cd "$(dirname "$0")/../.."

[ $# != 0 ] || set -- .config/nextest.toml scripts/test/search.sh
names=$(scripts/test/cargo.sh nextest list --cargo-quiet --locked --workspace --tests --run-ignored all --message-format oneline | cut -d ' ' -f 2)
status=0
for file in "$@"; do
    patterns=$(grep -v '^#' "$file" | grep -oP '\btest\(/\K[^/]+')
    while read -r pattern; do
        grep -qP -e "$pattern" <<< "$names" && continue
        echo "$file: test(/$pattern/) matches no test; correct or remove it" >&2
        status=1
    done <<< "$patterns"
done
exit $status
