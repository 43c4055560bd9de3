#!/usr/bin/env bash
# Cargo calls this in place of rustc for Hearth's crates (.cargo/tests.toml). It leaves test programs unoptimised, because
# optimising them takes longer than running them. A profile cannot tell a crate's tests from its library, which nodes run.
# Not sh: dash drops the variables with a hyphen in their names, which cargo sets.
case " $* " in
    *" --test "*) exec "$@" -C opt-level=0 ;;
    *) exec "$@" ;;
esac
