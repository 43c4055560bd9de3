//! Files and limits on Windows. `unix.rs` describes the functions that both systems have.

#![expect(missing_docs)]

use std::ffi::CStr;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::windows::fs::OpenOptionsExt;
use std::os::windows::io::AsHandle;
use std::path::Path;

use windows_permissions::constants::SeObjectType::SE_FILE_OBJECT;
use windows_permissions::constants::{AceFlags, AceType, SecurityInformation};
use windows_permissions::utilities::current_process_sid;
use windows_permissions::wrappers::{
    ConvertSecurityDescriptorToStringSecurityDescriptor, GetNamedSecurityInfo, SetNamedSecurityInfo,
};
use windows_permissions::{LocalBox, SecurityDescriptor};

use crate::Stamp;

/// `FILE_FLAG_BACKUP_SEMANTICS`, without which no directory opens.
const ALSO_DIRECTORIES: u32 = 0x0200_0000;

/// The system, the administrators, and two names for a file's owner. All of them can take any right to it.
const TRUSTED: [&str; 4] = ["S-1-5-18", "S-1-5-32-544", "S-1-3-0", "S-1-3-4"];

/// The rights that let a user change a file: to write, to append, to change its list or its owner, and the generic ones.
pub const RIGHTS_TO_CHANGE: u32 = 0x2 | 0x4 | 0x4_0000 | 0x8_0000 | 0x5000_0000;
/// The rights that let a user read or change a file.
pub const RIGHTS_TO_USE: u32 = 0x1 | 0x8000_0000 | RIGHTS_TO_CHANGE;

/// The time is certain only once the handle that has written is closed.
pub const HAS_PROMPT_WRITE_TIMES: bool = false;
pub const HAS_ADVISORY_LOCKS: bool = false;
pub const TEMP_VARIABLE: &str = "TMP";
pub const MAKE_KEY: &str = r#"python -c "import os; print(os.urandom(32).hex())" > FILE"#;

pub fn open_file_limit() -> Option<u64> {
    None
}

pub fn kill_self() {
    std::process::abort();
}

/// The errors are "access is denied", and the violations of sharing and of a lock.
pub(crate) fn is_held(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(5 | 32 | 33))
}

pub(crate) fn stamp_at(path: &Path) -> io::Result<Stamp> {
    // Without any right to the content, no other handle is in the way.
    let mut options = File::options();
    options.access_mode(0).custom_flags(ALSO_DIRECTORIES);
    stamp_of(&options.open(path)?)
}

pub(crate) fn stamp_of(file: &File) -> io::Result<Stamp> {
    // Under Wine, the number of the volume depends on the form of the path.
    let identity = (0, winapi_util::file::information(file)?.file_index());
    Ok(Stamp::new(&file.metadata()?, identity, (0, 0)))
}

pub fn duplicate(stream: impl AsHandle) -> io::Result<File> {
    Ok(stream.as_handle().try_clone_to_owned()?.into())
}

pub fn read_at(mut file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(bytes)
}

pub fn write_at(mut file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    file.write_all(bytes)
}

/// Not every file system can, and not every user may. RocksDB does not even try.
pub fn sync_folder(path: &Path) -> io::Result<()> {
    let mut options = File::options();
    options.write(true).custom_flags(ALSO_DIRECTORIES);
    let _ = options.open(path).and_then(|it| it.sync_all());
    Ok(())
}

/// A directory itself takes no lock.
pub fn open_folder_lock(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create(true).truncate(false);
    options.open(path.join(".lock"))
}

/// A symbolic link needs a privilege.
pub fn link(original: &Path, path: &Path) -> io::Result<()> {
    fs::hard_link(original, path).or_else(|_| fs::copy(original, path).map(drop))
}

pub fn disk_space(path: &Path) -> io::Result<(u64, u64)> {
    fs4::statvfs(path).map(|it| (it.available_space(), it.total_space()))
}

/// `ERROR_DISK_FULL`.
pub fn disk_full() -> io::Error {
    io::Error::from_raw_os_error(112)
}

/// A file has no holes unless it asks for them.
pub fn allocate(file: &File, len: u64) -> io::Result<bool> {
    file.set_len(len).map(|()| true)
}

pub fn open_with_mode(options: &mut OpenOptions, path: &Path, mode: u32) -> io::Result<File> {
    let is_new = !path.exists();
    let file = options.open(path)?;
    // A device, such as NUL, does not seem to exist either.
    if is_new && path.is_file() {
        set_mode(&file, path, mode)?;
    }
    Ok(file)
}

pub fn set_mode(_: &File, path: &Path, mode: u32) -> io::Result<()> {
    if mode & 0o007 == 0 {
        protect(path, "");
    }
    Ok(())
}

pub fn create_private_dir(builder: &mut DirBuilder, path: &Path) -> io::Result<()> {
    let is_new = !path.exists();
    builder.create(path)?;
    if is_new {
        protect(path, "OICI");
    }
    Ok(())
}

/// Leaves a file to this user, the system and the administrators. `inheritance` has the flags by which a directory passes
/// that on. FAT and some shares have no such lists, so callers check the result.
fn protect(path: &Path, inheritance: &str) {
    let _ = current_process_sid().and_then(|user| {
        let entries =
            [&user.to_string(), "SY", "BA"].map(|it| format!("(A;{inheritance};FA;;;{it})"));
        let list: LocalBox<SecurityDescriptor> = format!("D:P{}", entries.concat()).parse()?;
        set_list(path, &list)
    });
}

/// Returns the security descriptor of a file, if it has an access control list.
fn list_of(path: &Path) -> Option<LocalBox<SecurityDescriptor>> {
    let descriptor = GetNamedSecurityInfo(path, SE_FILE_OBJECT, SecurityInformation::Dacl);
    descriptor.ok().filter(|it| has_list(it))
}

/// On FAT and exFAT the list is present but null, at which [`SecurityDescriptor::dacl`] panics. Windows and Wine write that
/// differently, so this looks for an entry. An empty list counts as none too, but nobody can open a file that has one.
fn has_list(descriptor: &SecurityDescriptor) -> bool {
    let text =
        ConvertSecurityDescriptorToStringSecurityDescriptor(descriptor, SecurityInformation::Dacl);
    text.is_ok_and(|it| it.to_string_lossy().contains('('))
}

/// Sets the access control list of a file, which then inherits nothing from its directory.
fn set_list(path: &Path, list: &SecurityDescriptor) -> io::Result<()> {
    let what = SecurityInformation::Dacl | SecurityInformation::ProtectedDacl;
    SetNamedSecurityInfo(path, SE_FILE_OBJECT, what, None, None, list.dacl(), None)
}

/// If other users may have one of these `rights` to a file, returns the command that takes them away.
pub fn command_to_revoke(path: &Path, rights: u32) -> Option<String> {
    let user = current_process_sid().ok()?.to_string();
    let mut others = Vec::new();
    match list_of(path).as_ref().and_then(|it| it.dacl()) {
        // Without a list, everybody has all rights.
        None => others.push("S-1-1-0".to_owned()),
        Some(list) => others.extend(
            (0..list.len())
                .filter_map(|index| list.get_ace(index))
                .filter(|it| it.ace_type() == AceType::ACCESS_ALLOWED_ACE_TYPE)
                .filter(|it| !it.flags().contains(AceFlags::InheritOnly))
                .filter(|it| it.mask().bits() & rights != 0)
                .filter_map(|it| Some(it.sid()?.to_string()))
                .filter(|it| *it != user && !TRUSTED.contains(&it.as_str())),
        ),
    }
    let shown = crate::powershell::word(&path.components().as_path().to_string_lossy());
    let others = others.join(" *");
    let inheritance = if path.is_dir() { "(OI)(CI)" } else { "" };
    (!others.is_empty()).then(|| {
        format!(
            "icacls {shown} /inheritance:r /grant:r \"*{user}:{inheritance}F\" /remove:g *{others}"
        )
    })
}

pub fn command_to_close(path: &Path, _: &Metadata) -> Option<String> {
    command_to_revoke(path, RIGHTS_TO_USE)
}

pub fn pass_owner(_: &Metadata, _: &File) {}

pub use self::pass_mode as pass_rights;

/// Passes on the access control list, where the file system has one.
pub fn pass_mode(from: &Path, _: &File, path: &Path) -> io::Result<()> {
    if let Some(list) = list_of(from) {
        let _ = set_list(path, &list);
    }
    Ok(())
}

/// An administrator's files inherit the rights of their directory, so none has to be given away.
pub fn owner_beside_root(_: &Metadata) -> Option<(u32, u32)> {
    None
}

pub fn give(_: &Path, _: (u32, u32)) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn give_tree(_: &File, _: &CStr, _: (u32, u32)) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};

    use windows_permissions::constants::SeObjectType::SE_KERNEL_OBJECT;
    use windows_permissions::wrappers::{GetSecurityInfo, SetSecurityInfo};

    use super::*;

    #[test]
    fn a_null_list_as_on_fat_counts_as_none() {
        // Wine keeps a null list for a process, but not for a file.
        let mut child = Command::new("cmd").args(["/c", "exit"]).spawn().unwrap();
        child.wait().unwrap();
        let what = SecurityInformation::Dacl;
        let read = |child: &Child| GetSecurityInfo(child, SE_KERNEL_OBJECT, what).unwrap();
        assert!(has_list(&read(&child)));

        SetSecurityInfo(&mut child, SE_KERNEL_OBJECT, what, None, None, None, None).unwrap();
        assert!(!has_list(&read(&child)));
    }

    #[test]
    fn a_descriptor_without_a_list_has_none() {
        let descriptor: LocalBox<SecurityDescriptor> = "O:BA".parse().unwrap();
        assert!(!has_list(&descriptor));
    }
}
