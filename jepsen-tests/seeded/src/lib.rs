//! A seeded source of randomness for the program that this crate is linked into.
//!
//! All randomness of a Rust program (the thread-local generator of `rand`, the keys of hash maps, the choices
//! of `select!` in tokio and futures) is seeded by the C library's `getrandom`. This crate defines that
//! function, and the linker prefers it. Until [`seed`] is called it asks the kernel, as the original does;
//! afterwards it returns a sequence that depends on the seed alone. A simulation then repeats exactly, if it
//! runs in a fresh thread of a process that has used no randomness before.

// Elsewhere it only has to compile, because plain `cargo build` includes the rig.
#![cfg_attr(not(target_os = "linux"), expect(dead_code, unused_imports))]

use std::ffi::{c_int, c_uint, c_void};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Becomes true with the first call of [`seed`].
static IS_SEEDED: AtomicBool = AtomicBool::new(false);

/// The state of the generator.
static STATE: AtomicU64 = AtomicU64::new(0);

/// Derives all randomness of this process from `seed` from now on.
pub fn seed(seed: u64) {
    STATE.store(seed, Ordering::Relaxed);
    IS_SEEDED.store(true, Ordering::Release);
}

/// Returns the next number of the SplitMix64 generator.
fn next() -> u64 {
    const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
    let state = STATE.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Replaces the function of the C library.
///
/// # Safety
/// `buffer` must be valid for writes of `len` bytes.
#[cfg(target_os = "linux")]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, len: usize, flags: c_uint) -> isize {
    if buffer.is_null() || len == 0 {
        return 0;
    }
    // SAFETY: the caller guarantees a valid buffer, and `write_bytes` has initialized it.
    let bytes = unsafe {
        std::ptr::write_bytes(buffer.cast::<u8>(), 0, len);
        std::slice::from_raw_parts_mut(buffer.cast::<u8>(), len)
    };
    if IS_SEEDED.load(Ordering::Acquire) {
        for chunk in bytes.chunks_mut(8) {
            let random = next().to_le_bytes();
            chunk.copy_from_slice(&random[..chunk.len()]);
        }
        return isize::try_from(len).unwrap_or(isize::MAX);
    }
    let flags = rustix::rand::GetRandomFlags::from_bits_retain(flags);
    match rustix::rand::getrandom(bytes, flags) {
        Ok(count) => isize::try_from(count).unwrap_or(isize::MAX),
        Err(error) => {
            // SAFETY: the pointer from the C library is valid for this thread.
            unsafe { *__errno_location() = error.raw_os_error() };
            -1
        }
    }
}

unsafe extern "C" {
    fn __errno_location() -> *mut c_int;
}

#[cfg(test)]
mod tests {
    use std::collections::hash_map::RandomState;
    use std::hash::BuildHasher;
    use std::thread;

    #[test]
    fn what_is_random_repeats_with_the_seed() {
        let draw = |seed| {
            super::seed(seed);
            thread::spawn(|| RandomState::new().hash_one(0_u64))
                .join()
                .unwrap()
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
    }
}
