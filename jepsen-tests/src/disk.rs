//! Power failures: the data that was written after the last completed sync is lost, either all of it or any of
//! its pages, because an operating system writes pages in an order of its own.
//!
//! A killed process loses nothing that it has written, because the operating system has it. Nodes are therefore
//! started with `HEARTH_SYNC_RECORD`: after each sync they write down how much of each write-ahead log is
//! durable, in a text file with one line per log, which holds its name, a blank, and the number of bytes. After
//! SIGKILL, the functions here remove the rest, or parts of it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use crate::error::{Result, RigError};

/// The environment variable that makes `hearthd` record what is durable, with the path of the record.
pub const SYNC_RECORD: &str = "HEARTH_SYNC_RECORD";

/// The size of a page, the unit in which operating systems write, in bytes.
const PAGE_LEN: u64 = 4_096;

/// The storage's own note of what is durable, beside the database (`storage/src/store/rocks/synced.rs`), with
/// the offsets of its two slots and the length of a slot.
const NOTE: &str = "SYNCED";
const NOTE_PLACES: [u64; 2] = [0, 512];
const NOTE_LEN: usize = 25;

/// The data that a power failure removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lost {
    /// The number of removed bytes of the newest log. No sync had covered them.
    pub cut_len: u64,
    /// The number of bytes of that log that remain.
    pub kept_len: u64,
    /// The number of removed pages that lie before remaining ones.
    pub hole_count: u64,
}

/// A write-ahead log of which a prefix is durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncedLog {
    /// The path of the file.
    pub path: PathBuf,
    /// The length of the durable prefix, in bytes.
    pub synced_len: u64,
    /// The length of what was written, in bytes. The file may be extended beyond that with zeros.
    pub len: u64,
}

impl SyncedLog {
    /// Returns the newest log in a data directory, with its durable prefix according to `record`; `None` if
    /// there is no log.
    ///
    /// # Errors
    /// [`RigError::System`] if a file cannot be read, [`RigError::Unreadable`] if the record is invalid.
    pub fn newest(data: &Path, record: &Path) -> Result<Option<Self>> {
        let durable = read_record(record)?;
        let Some((name, path)) = newest_log(&data.join("rocksdb"))? else {
            return Ok(None);
        };
        let bytes = fs::read(&path).map_err(RigError::system(path.display().to_string()))?;
        let recorded_len = durable.get(&name).copied().unwrap_or(0);
        let synced_len = recorded_len.min(bytes.len() as u64);
        let last = bytes.iter().rposition(|&byte| byte != 0);
        let len = last.map_or(0, |last| last as u64 + 1).max(synced_len);
        Ok(Some(Self {
            path,
            synced_len,
            len,
        }))
    }

    /// Returns the name of the file.
    pub fn name(&self) -> &str {
        let name = self.path.file_name().and_then(|name| name.to_str());
        name.unwrap_or_default()
    }
}

/// Cuts the newest write-ahead log in a data directory back to its durable prefix according to `record`.
///
/// The other logs stay as they are: RocksDB syncs a log when it closes it, and a power failure may keep more
/// than was synced. The remaining data is a prefix of what was written, and contains everything that may have
/// been acknowledged. No process may have the directory open.
///
/// # Errors
/// See [`SyncedLog::newest`].
pub fn cut_to_last_sync(data: &Path, record: &Path) -> Result<Lost> {
    let Some(log) = SyncedLog::newest(data, record)? else {
        return Ok(Lost::default());
    };
    let file = File::options().write(true).open(&log.path);
    file.and_then(|file| file.set_len(log.synced_len))
        .map_err(RigError::system(log.path.display().to_string()))?;
    Ok(Lost {
        cut_len: log.len - log.synced_len,
        kept_len: log.synced_len,
        hole_count: 0,
    })
}

/// Removes random pages of the unsynced data of the newest write-ahead log. They contain zeros, as if they had
/// never been written. The file keeps its length, or ends anywhere after the durable prefix. In one of two
/// cases, the last update of the storage's own note of what is durable is torn too.
///
/// # Errors
/// See [`SyncedLog::newest`].
pub fn lose_pages(data: &Path, record: &Path, random: &mut SmallRng) -> Result<Lost> {
    let Some(log) = SyncedLog::newest(data, record)? else {
        return Ok(Lost::default());
    };
    let what = || RigError::system(log.path.display().to_string());
    let file = File::options()
        .write(true)
        .open(&log.path)
        .map_err(what())?;
    let mut lost = Lost::default();
    let mut end = log.len;
    if random.random() {
        end = random.random_range(log.synced_len..=log.len);
        file.set_len(end).map_err(what())?;
    }
    lost.cut_len = log.len - end;
    let share = *[0.1, 0.5, 0.9].choose(random).unwrap_or(&0.5);
    let mut from = log.synced_len;
    // Removed pages since the last remaining one.
    let mut gone = 0;
    while from < end {
        let to = (from / PAGE_LEN + 1).saturating_mul(PAGE_LEN).min(end);
        if random.random_bool(share) {
            let zeros = vec![0; usize::try_from(to - from).unwrap_or(0)];
            file.write_all_at(&zeros, from).map_err(what())?;
            lost.cut_len += to - from;
            gone += 1;
        } else {
            lost.hole_count += std::mem::take(&mut gone);
        }
        from = to;
    }
    lost.kept_len = log.len - lost.cut_len;
    if random.random() {
        tear_note(data)?;
    }
    Ok(lost)
}

/// Damages the newer slot of the note, if there is one and the other slot is valid.
fn tear_note(data: &Path) -> Result<()> {
    let path = data.join(NOTE);
    let Ok(bytes) = fs::read(&path) else {
        return Ok(());
    };
    let place = |at: u64| {
        let at = usize::try_from(at).ok()?;
        let place = bytes.get(at..at + NOTE_LEN)?;
        // Both slots begin with the same bytes, followed by numbers that grow with each update.
        place.starts_with(b"HSYN").then_some(place)
    };
    let [Some(first), Some(second)] = NOTE_PLACES.map(place) else {
        return Ok(());
    };
    let newer = NOTE_PLACES[usize::from(second > first)];
    File::options()
        .write(true)
        .open(&path)
        .and_then(|file| file.write_all_at(&[0xee; 8], newer + 8))
        .map_err(RigError::system(path.display().to_string()))
}

fn read_record(record: &Path) -> Result<BTreeMap<String, u64>> {
    let text =
        fs::read_to_string(record).map_err(RigError::system(record.display().to_string()))?;
    text.lines()
        .map(|line| {
            line.split_once(' ')
                .and_then(|(name, len)| Some((name.to_owned(), len.parse().ok()?)))
                .ok_or_else(|| RigError::Unreadable {
                    what: record.display().to_string(),
                    reason: "not a name and a number of bytes".into(),
                    text: line.to_owned(),
                })
        })
        .collect()
}

/// Returns the log with the highest number.
fn newest_log(folder: &Path) -> Result<Option<(String, PathBuf)>> {
    let what = || RigError::system(folder.display().to_string());
    let mut newest = None;
    for entry in fs::read_dir(folder).map_err(what())? {
        let entry = entry.map_err(what())?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let number = name
            .strip_suffix(".log")
            .and_then(|number| number.parse::<u64>().ok());
        if let Some(number) = number
            && newest.as_ref().is_none_or(|&(other, _)| other < number)
        {
            newest = Some((number, (name, entry.path())));
        }
    }
    Ok(newest.map(|(_, found)| found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_pages_behind_the_last_sync_are_lost_and_none_before() {
        use rand::SeedableRng;
        let folder = std::env::temp_dir().join(format!("hearth-pages-{}", std::process::id()));
        let database = folder.join("rocksdb");
        fs::create_dir_all(&database).unwrap();
        let record = folder.join("record");
        fs::write(&record, "000010.log 5000\n").unwrap();
        let log = database.join("000010.log");
        let mut random = SmallRng::seed_from_u64(7);
        let (mut holes, mut shorter) = (0, 0);
        for _ in 0..200 {
            fs::write(&log, [1; 50_000]).unwrap();
            let lost = lose_pages(&folder, &record, &mut random).unwrap();
            let bytes = fs::read(&log).unwrap();
            assert_eq!(bytes[..5_000], [1; 5_000]);
            let kept = bytes.iter().filter(|&&byte| byte == 1).count() as u64;
            assert_eq!((kept, lost.cut_len), (lost.kept_len, 50_000 - kept));
            holes += lost.hole_count;
            shorter += u32::from(bytes.len() < 50_000);
        }
        assert!(holes > 0 && shorter > 0, "{holes} {shorter}");
        fs::remove_dir_all(&folder).unwrap();
    }

    #[test]
    fn the_newest_log_is_cut_to_what_is_durable() {
        let folder = std::env::temp_dir().join(format!("hearth-disk-{}", std::process::id()));
        let database = folder.join("rocksdb");
        fs::create_dir_all(&database).unwrap();
        let record = folder.join("record");
        fs::write(database.join("000009.log"), [1; 50]).unwrap();
        fs::write(database.join("000010.log"), [2; 50]).unwrap();
        fs::write(&record, "000009.log 7\n000010.log 20\n").unwrap();

        let lost = cut_to_last_sync(&folder, &record).unwrap();
        assert_eq!((lost.cut_len, lost.kept_len), (30, 20));
        assert_eq!(fs::read(database.join("000009.log")).unwrap().len(), 50);
        assert_eq!(fs::read(database.join("000010.log")).unwrap(), [2; 20]);

        // A log that was never synced may be lost completely.
        fs::write(database.join("000011.log"), [3; 50]).unwrap();
        assert_eq!(cut_to_last_sync(&folder, &record).unwrap().cut_len, 50);
        fs::write(&record, "000011.log many\n").unwrap();
        assert!(cut_to_last_sync(&folder, &record).is_err());
        fs::remove_dir_all(&folder).unwrap();
    }
}
