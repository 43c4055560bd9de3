//! Leases: their grants, renewals and revocations.
