#!/bin/sh
# Runs a test program if it belongs to a lane of scripts/test.sh, as the runner of `cargo test`. All lanes build the
# whole workspace, because a part of it would have dependencies with other features, compiled once more.
#
# usage: scripts/lane.sh all|LANE[,LANE...] PROGRAM ARGUMENT...
case $PWD:$2 in
    */wire:* | */jepsen-tests:*/deps/simulation-*) lane=untimed ;;
    */jepsen-tests:*) lane=faults ;;
    *) lane=others ;;
esac
case ,$1, in
    ,all, | *,$lane,*) shift && exec "$@" ;;
esac
