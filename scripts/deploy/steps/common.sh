# shellcheck shell=bash
# The beginning of every step. A step fails with its first command that fails.
set -eE
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8
cd

not() { ! "$@"; }
says() { # a regular expression, and a command whose output must match it, whatever its status
    local output
    output=$("${@:2}" 2>&1 || true)
    echo "$output"
    [[ $output =~ $1 ]]
}
soon() { # seconds, and a command that must succeed within them
    local end=$((SECONDS + $1)) output
    until output=$("${@:2}" 2>&1); do
        ((SECONDS < end)) || { printf '%s\n' "$output" "not within $1 s: ${*:2}" && return 1; }
        sleep 3
    done
    echo "$output"
}
# Builds the image, on stand-ins for the base images that the Containerfile names.
build_image() {
    cp -r /mnt/hearth . && cd hearth
    systemctl enable --now docker
    docker import /opt/sh.tar "$(awk '/^FROM.* AS built/ {print $2}' deploy/Containerfile)"
    docker import -c 'USER 65532' -c 'WORKDIR /home/nonroot' /opt/cc.tar "$(awk '/^FROM.*distroless/ {print $2}' deploy/Containerfile)"
    docker build -f deploy/Containerfile -t hearth --build-arg PROGRAMS=built .
}
