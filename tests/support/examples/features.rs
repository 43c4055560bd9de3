//! With an example among its targets, cargo gives the crates the features that they have in the tests.
//! `scripts/test/find.sh` builds this one, so that the programs are not compiled a second time.

fn main() {}
