#!/bin/sh
# Runs a program that is built for a processor: under qemu-user, unless this machine has that processor.
#
# usage: scripts/release/emulate.sh x86_64|aarch64 PROGRAM ARGUMENT...
arch=$1
shift
[ "$arch" != "$(uname -m)" ] || exec "$@"
QEMU_LD_PREFIX=${QEMU_LD_PREFIX:-/usr/$arch-linux-gnu} exec "qemu-$arch" "$@"
