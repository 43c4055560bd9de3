#!/bin/sh
# Runs a program that is built for a processor: under qemu-user, unless this machine has that processor. One for Windows
# runs under Wine.
#
# usage: scripts/release/emulate.sh x86_64|aarch64|windows PROGRAM ARGUMENT...
arch=$1
shift
[ "$arch" != "$(uname -m)" ] || exec "$@"
[ "$arch" != windows ] || exec wine "$@"
QEMU_LD_PREFIX=${QEMU_LD_PREFIX:-/usr/$arch-linux-gnu} exec "qemu-$arch" "$@"
