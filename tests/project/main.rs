//! The structure of the sources, the documents and the scripts.

mod arrows;
mod imports;
mod macos;
mod manual;
mod paths;
mod rocksdb;
mod scripts;
mod skips;
mod tiers;
mod workspace;
