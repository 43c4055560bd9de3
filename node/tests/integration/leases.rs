//! Leases, conditional changes, unique names and repaired addresses.
