//! Derives the seeds of a run's parts from the seed of the run.
//!
//! Fixed seeds were chosen for the faults that they reach, so the results must be the same with every compiler and on every
//! machine. That rules out Rust's `Hash`, which promises neither.

use siphasher::sip::SipHasher13;

/// Ends a text, in which this byte never occurs.
const END: &[u8] = &[0xff];

/// Returns the seed of the part that has this name.
pub(crate) fn for_purpose(seed: u64, purpose: &str) -> u64 {
    derive(seed, &[purpose.as_bytes(), END])
}

/// Returns the seed of a workload's client.
pub(crate) fn for_client(seed: u64, number: u32) -> u64 {
    derive(seed, &[b"client", END, &number.to_le_bytes()])
}

/// Returns the seed of an untrusted client.
pub(crate) fn for_stranger(seed: u64, number: u64) -> u64 {
    derive(seed, &[&number.to_le_bytes()])
}

fn derive(seed: u64, parts: &[&[u8]]) -> u64 {
    let mut bytes = seed.to_le_bytes().to_vec();
    bytes.extend(parts.concat());
    SipHasher13::new().hash(&bytes)
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::seq::{IndexedRandom, SliceRandom};
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn derived_seeds_never_change() {
        assert_eq!(for_purpose(1, "swarm"), 0xcd8c_3136_2865_dc65);
        assert_eq!(for_client(1, 2), 0x97ba_7e59_ea61_01f2);
        assert_eq!(for_stranger(1, 3), 0x7f85_e0c4_c3d2_0f6e);
    }

    /// If a new release of `rand` fails this, check that the fixed seeds still reach their faults.
    #[test]
    fn a_seed_always_makes_the_same_choices() {
        let mut random = SmallRng::seed_from_u64(1);
        let mut items = [1, 2, 3, 4, 5];
        items.shuffle(&mut random);
        assert_eq!(items, [5, 3, 1, 2, 4]);
        assert_eq!(items.choose(&mut random), Some(&2));
        assert_eq!(random.random_range(0..1000), 100);
        assert!(!random.random_bool(0.5));
    }
}
