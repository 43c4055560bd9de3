//! The seed of a test's random choices.

/// Returns `HEARTH_SEED`, or else always the same number, so that an old fault does not fail an unrelated change.
/// `make test-search` draws new seeds.
///
/// # Panics
/// If the variable is not a number.
pub fn seed() -> u64 {
    let given = std::env::var_os("HEARTH_SEED").unwrap_or_else(|| "1".into());
    let Some(seed) = given.to_str().and_then(|text| text.parse().ok()) else {
        panic!("invalid HEARTH_SEED {given:?}: expected 0 to {}", u64::MAX);
    };
    eprintln!("HEARTH_SEED={seed}");
    seed
}
