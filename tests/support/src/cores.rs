//! Lets a program run as it would on a machine with another number of cores.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles `cores.c` into `directory`, and returns the library. A program that has it in `LD_PRELOAD` sees `core_count`
/// cores, and so starts the threads that it would start on such a machine.
///
/// # Errors
/// The directory cannot be written, or the C compiler is missing or fails.
pub fn imitate_cores(core_count: usize, directory: &Path) -> io::Result<PathBuf> {
    let source = directory.join("cores.c");
    let library = directory.join("cores.so");
    fs::write(&source, include_str!("cores.c"))?;
    let output = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-Wall", "-Werror"])
        .arg(format!("-DCORE_COUNT={core_count}"))
        .arg("-o")
        .arg(&library)
        .arg(&source)
        .output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    Ok(library)
}

/// Returns the number of threads with this name in the process `id`.
pub fn thread_count(id: u32, name: &str) -> usize {
    let threads = fs::read_dir(format!("/proc/{id}/task")).into_iter();
    let names = threads
        .flatten()
        .filter_map(|thread| fs::read_to_string(thread.ok()?.path().join("comm")).ok());
    names.filter(|found| found.trim_end() == name).count()
}
