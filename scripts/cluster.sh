#!/usr/bin/env bash
# Runs a cluster of three nodes on this machine until Ctrl-C. Its files are removed at the end.
#
# usage: scripts/cluster.sh [PORT]
#
# The nodes serve clients at PORT (default 9090), PORT+100 and PORT+200. HEARTH_BIN_DIR names the directory of hearthd
# and nsctl; the default is that of `make build`.
set -euo pipefail

first=${1:-9090}
if ! [[ $first =~ ^[1-9][0-9]{0,4}$ ]] || [ $# -gt 1 ]; then
    echo "cluster: invalid port '$*': expected one number, such as 9090" >&2
    exit 2
fi
ports=("$first" $((first + 100)) $((first + 200)))
programs=${HEARTH_BIN_DIR:-$("$(dirname "$0")/build/target_dir.sh")/release}
# Such variables would override the settings that make the nodes differ.
unset HEARTH_HOST HEARTH_PORT HEARTH_HTTP HEARTH_STORAGE PYRO_HOST PYRO_NS_PORT

folder=$(mktemp -d -t hearth-cluster.XXXXXX)
nodes=()
# shellcheck disable=SC2317 # the trap calls it
stop() {
    trap '' INT TERM HUP
    exec 3>&- 4>&- 5>&-
    wait
    rm -rf "$folder"
}
trap stop EXIT
trap 'exit 0' INT TERM HUP

"$programs/nsctl" cluster init "${ports[@]/#/localhost:}" --out "$folder" > /dev/null

# The nodes exit when this script closes their pipes, which it does even if it is killed. Each has its own, because macOS
# shows the end of a named pipe to only one of its readers.
mkfifo "$folder"/{"${ports[0]}","${ports[1]}","${ports[2]}"}.pipe
exec 3<> "$folder/${ports[0]}.pipe" 4<> "$folder/${ports[1]}.pipe" 5<> "$folder/${ports[2]}.pipe"
for port in "${ports[@]}"; do
    "$programs/hearthd" --config "$folder/localhost-$port/hearthd.toml" --exit-with-stdin \
        < "$folder/$port.pipe" 3>&- 4>&- 5>&- > "$folder/$port.log" 2>&1 &
    nodes+=($!)
done

for port in "${ports[@]}"; do
    until grep -qs '^URI = ' "$folder/$port.log"; do
        for index in "${!nodes[@]}"; do
            kill -0 "${nodes[index]}" 2> /dev/null && continue
            cat "$folder/${ports[index]}.log" >&2
            echo "cluster: the node at port ${ports[index]} did not start; for other ports: make cluster PORT=19090" >&2
            exit 1
        done
        sleep 0.1
    done
done

for index in "${!nodes[@]}"; do
    port=${ports[index]}
    echo "node $((index + 1)): localhost:$port, web page http://localhost:$((port + 3))/, process ${nodes[index]}"
done
echo "Logs: $folder/*.log"
printf 'Try:  %q --config %q cluster status\n' "$programs/nsctl" "$folder/admin/nsctl.toml"
echo "Ctrl-C stops the nodes and removes their data."
# The other nodes continue if one is killed, as a trial of failover needs it.
wait
echo "cluster: all nodes have exited" >&2
exit 1
