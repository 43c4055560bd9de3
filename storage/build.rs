//! Refuses a build for macOS whose RocksDB would confirm writes that are still in the drive's cache.
//!
//! There, only `F_FULLFSYNC` empties that cache, and RocksDB uses it only if it was compiled with `HAVE_FULLFSYNC`. The
//! workspace's `.cargo/config.toml` defines that, but does not reach a crate that depends on this one, or a finished library.
//!
//! For Windows, it names the system's libraries that RocksDB needs.

use std::env::var;
use std::path::Path;
use std::process::Command;

/// Part of the error messages that RocksDB has only then.
const PROOF: &str = "fcntl(F_FULLFSYNC)";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let system = var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    if system == "windows" {
        // librocksdb-sys names these only if it compiles RocksDB itself.
        println!("cargo::rustc-link-lib=rpcrt4");
        println!("cargo::rustc-link-lib=shlwapi");
    }
    if system != "macos" {
        return;
    }
    // librocksdb-sys chooses in this way.
    let is_compiled =
        var("ROCKSDB_COMPILE").is_ok_and(|it| it == "1" || it.eq_ignore_ascii_case("true"));
    let (folder, file, way_out) = match var("ROCKSDB_LIB_DIR") {
        Ok(folder) if !is_compiled => match std::env::var_os("ROCKSDB_STATIC") {
            Some(_) => (folder, "librocksdb.a", "unset ROCKSDB_LIB_DIR"),
            None => (folder, "librocksdb.dylib", "unset ROCKSDB_LIB_DIR"),
        },
        _ => {
            let folder = var("DEP_ROCKSDB_OUT_DIR").unwrap_or_default();
            (folder, "librocksdb.a", "set CXXFLAGS=-DHAVE_FULLFSYNC")
        }
    };
    let library = Path::new(&folder).join(file);
    let shown = library.display();
    println!("cargo::rerun-if-changed={shown}");
    let mut grep = Command::new("grep");
    grep.env("LC_ALL", "C")
        .args(["-qaF", "--", PROOF])
        .arg(&library);
    match grep.status().map(|status| status.code()) {
        Ok(Some(0)) => {}
        Ok(Some(1)) => println!(
            "cargo::error={shown} does not use F_FULLFSYNC, so a power failure could lose confirmed writes; {way_out}, \
             and build again"
        ),
        _ => println!(
            "cargo::error=cannot search {shown} with grep, to check that it uses F_FULLFSYNC"
        ),
    }
}
