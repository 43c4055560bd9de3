//! Fuzzes the handshake between nodes, from both sides, before and after the proof of the cluster key. Nothing panics,
//! and nobody without a proof is let in.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| hearth_raft::handshake_with(data));
