//! The health of names.
