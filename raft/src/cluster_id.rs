//! The id of a cluster, and the range of revisions that follows from it.
//!
//! An id is 96 random bits and then [`MARK`]. Releases up to f65d5bb made all 128 bits at random, and their nodes give a
//! change its log index as its revision. Such a cluster keeps doing so, or its nodes would disagree during an upgrade.

/// The last 32 bits of the id of a cluster that has a range of revisions of its own.
const MARK: u32 = 0x6865_6172;

/// The first index of each range has twelve digits, the last six of them zeros. JavaScript can still count with that.
const BASE_STEP: u64 = 1_000_000;
const BASE_STEPS: std::ops::Range<u64> = 100_000..1_000_000;

/// Returns the id of a new cluster.
pub(crate) fn random() -> u128 {
    rand::random::<u128>() << 32 | u128::from(MARK)
}

/// Returns the number that clients see added to the log index in each revision of this cluster, so that the revisions of
/// a registry differ from those of its predecessor. It is 0 for a cluster that an earlier release has founded.
pub fn revision_base(cluster_id: u128) -> u64 {
    if cluster_id as u32 != MARK {
        return 0;
    }
    let step = (cluster_id >> 64) as u64 % (BASE_STEPS.end - BASE_STEPS.start);
    (BASE_STEPS.start + step) * BASE_STEP
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_cluster_has_a_range_of_its_own() {
        assert_eq!(revision_base(random()).to_string().len(), 12);
        // All versions must agree on these.
        assert_eq!(revision_base(0x7_0000_0000_6865_6172), 100_007_000_000);
        assert_eq!(revision_base(0x7_0000_0000_6865_6173), 0);
    }
}
