//! Waiting for names, and watching their changes.
