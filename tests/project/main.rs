//! Both programs together, as the documents describe them; the Python package; the scripts.

mod applying;
mod arrows;
mod doctor;
mod failover;
mod guide;
mod imports;
mod macos;
mod manual;
mod oracle;
mod paths;
mod readiness;
mod recovery_guide;
mod rocksdb;
mod scripts;
mod skips;
mod tiers;
mod workspace;
