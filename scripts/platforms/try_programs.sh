#!/usr/bin/env bash
# Tries the hearthd and nsctl on the PATH as a developer would: a name outlives a killed server in each kind of file, and
# three nodes serve Pyro5. For systems that cannot run the tests, so it needs only bash 3.2 and BSD's tools.
#
# usage: scripts/platforms/try_programs.sh
set -euo pipefail

folder=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; wait; rm -rf "$folder"' EXIT
export NSCTL_CONFIG=

start() { # a storage
    : > "$folder/log"
    hearthd --port 0 --storage "$1" > "$folder/log" &
    server=$!
    until grep -q '^URI = ' "$folder/log"; do kill -0 "$server" && sleep 0.1 || exit 1; done
    address=$(sed -n 's/^URI = .*@//p' "$folder/log")
}

stop() { # a signal
    kill "-$1" "$server"
    wait "$server" 2> /dev/null || [ "$1" = KILL ]
    server=
}

for kind in rocksdb sql dbm; do
    start "$kind:$folder/$kind"
    nsctl -n "$address" register lab.dome PYRO:dome@localhost:4000
    stop KILL
    start "$kind:$folder/$kind"
    nsctl -n "$address" lookup lab.dome | grep -F PYRO:dome@localhost:4000
    stop TERM
done

python - << 'END'
import Pyro5.api
import hearth

with hearth.Cluster() as cluster:
    first, second, third = (Pyro5.api.Proxy(str(node.uri)) for node in cluster.nodes)
    first.register("lab.dome", "PYRO:dome@localhost:4000")
    assert second.lookup("lab.dome") == third.lookup("lab.dome") == Pyro5.api.URI("PYRO:dome@localhost:4000")
END
echo "hearthd and nsctl work."
