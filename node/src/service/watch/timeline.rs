//! The times of changes. Log entries have none, because nodes must apply them alike. So each node remembers when it had
//! applied how much of the log, and a node with a data directory saves that in a file:
//! ```text
//! hearth times 1 RUN      the format, and the registry whose log is meant
//! INDEX SECONDS           the entries since the line before were applied at this time of Unix,
//! INDEX -                 or at an unknown time
//! ```
//! The file is never synced. If it is missing, damaged or cannot be written, only times are lost.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Read};
use std::mem::DropGuard;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use hearth_storage::Revision;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::service::side_file;

/// The shortest time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time between two writes of the file.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// The file in a data directory. Inside the database's directory, it is copied and removed with the database.
const FILE: &str = "rocksdb/hearth-times";

/// Maximum length of the file in bytes. A line has 32 at most.
const FILE_LEN_MAX: u64 = 64 * SAMPLE_COUNT_MAX as u64;

/// Maximum number of samples.
const SAMPLE_COUNT_MAX: usize = 8192;

/// A sample is dropped if its neighbours are then still closer together than one in this many parts of their age.
const PRECISION: u32 = 128;

/// The times at which this node had applied its log.
#[derive(Debug)]
pub(crate) struct Timeline {
    /// In the order of their indexes. There is at least one.
    samples: Mutex<Vec<Sample>>,
    /// The path of the file, and its first line.
    file: OnceLock<(PathBuf, String)>,
    /// The last index in the file. It is locked while the file is written.
    saved_index: Mutex<u64>,
    /// The index at the start of this process. Whatever their times, the entries up to it are older than the process.
    start: (u64, Instant),
}

/// The place in the log at which a node was some time ago.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cutoff {
    /// The entries up to this index were applied before that time.
    pub(crate) older: u64,
    /// Any further entries up to this index have no time.
    pub(crate) unknown: u64,
}

impl Cutoff {
    /// Combines the records of several nodes. One that was cut off has applied old entries late, and one with a wrong
    /// clock or another log may take new entries for old. So the median counts, and between two medians nothing is known.
    pub(crate) fn median(all: &[Self]) -> Option<Self> {
        let mut older = Vec::from_iter(all.iter().map(|it| it.older));
        let mut unknown = Vec::from_iter(all.iter().map(|it| it.unknown));
        older.sort_unstable();
        unknown.sort_unstable();
        Some(Self {
            unknown: *unknown.get(all.len() / 2)?,
            older: *older.get((all.len() - 1) / 2)?,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Sample {
    applied_index: u64,
    /// `None` if the entries since the sample before were applied while nobody took samples.
    time: Option<SystemTime>,
}

impl Timeline {
    /// Creates a timeline that begins at this index.
    pub(crate) fn new(applied_index: u64) -> Self {
        let start = Sample {
            applied_index,
            time: None,
        };
        Self {
            samples: Mutex::new(vec![start]),
            file: OnceLock::new(),
            saved_index: Mutex::new(applied_index),
            start: (applied_index, Instant::now()),
        }
    }

    /// Takes the earlier samples of the registry `run` from the file in `data_dir`, and saves to that file from now on.
    pub(crate) fn attach(&self, data_dir: &Path, run: &str) {
        let named = || (data_dir.join(FILE), format!("hearth times 1 {run}"));
        let (path, title) = self.file.get_or_init(named);
        let mut earlier = read(path, title).unwrap_or_default();
        let mut samples = self.samples.lock();
        let began = samples.first().map_or(0, |start| start.applied_index);
        earlier.retain(|sample| sample.applied_index <= began);
        earlier.append(&mut samples);
        earlier.dedup_by_key(|sample| sample.applied_index);
        *samples = earlier;
    }

    /// Samples the index as it grows. Saves the samples now and then, and when it is dropped.
    pub(crate) async fn keep(self: &Arc<Self>, mut applied_index: watch::Receiver<u64>) -> ! {
        let _last_save = DropGuard::new(applied_index.clone(), |applied_index| {
            let index = *applied_index.borrow();
            self.add(index, SystemTime::now());
            self.save();
        });
        let mut next_save = Instant::now();
        loop {
            let index = *applied_index.borrow_and_update();
            self.add(index, SystemTime::now());
            // A write that is still in progress delays neither the samples nor this thread.
            let saved_index = self.saved_index.try_lock().map(|saved| *saved);
            let is_unsaved = self.file.get().is_some() && saved_index.is_none_or(|it| it < index);
            if is_unsaved && Instant::now() >= next_save {
                next_save = Instant::now() + SAVE_INTERVAL;
                if saved_index.is_some() {
                    let timeline = Arc::clone(self);
                    tokio::task::spawn_blocking(move || timeline.save());
                }
            }
            sleep(SAMPLE_INTERVAL).await;
            tokio::select! {
                Ok(()) = applied_index.changed() => {}
                () = sleep_until(next_save), if is_unsaved => {}
                // The replica has stopped.
                else => std::future::pending().await,
            }
        }
    }

    fn add(&self, applied_index: u64, time: SystemTime) {
        let mut samples = self.samples.lock();
        if applied_index <= samples.last().map_or(0, |last| last.applied_index) {
            return;
        }
        samples.push(Sample {
            applied_index,
            time: Some(time),
        });
        if samples.len() > SAMPLE_COUNT_MAX {
            thin_out(&mut samples, time);
        }
    }

    /// Writes the file, if there is one and it lacks samples. Blocks on the disk.
    fn save(&self) {
        let Some((path, title)) = self.file.get() else {
            return;
        };
        let mut saved_index = self.saved_index.lock();
        let samples = self.samples.lock().clone();
        let index = samples.last().map_or(0, |last| last.applied_index);
        if index > *saved_index {
            *saved_index = index;
            if let Err(error) = write(path, title, &samples) {
                tracing::info!(%error, ?path, "cannot save the times of changes");
            }
        }
    }

    /// Returns the time at which this node applied a change: a second late at most, or by less than a hundredth of its
    /// age. Returns `None` if it has no record of that.
    pub(crate) fn time_of(&self, revision: Revision) -> Option<SystemTime> {
        let samples = self.samples.lock();
        let next = samples.partition_point(|sample| sample.applied_index < revision.index);
        match samples.get(next) {
            Some(sample) => sample.time,
            // It was applied within the last second.
            None => Some(SystemTime::now()),
        }
    }

    /// Returns how much of the log this node had applied `age` ago.
    pub(crate) fn cutoff(&self, age: Duration) -> Cutoff {
        let now = SystemTime::now();
        let is_older = |time| now.duration_since(time).is_ok_and(|it| it > age);
        let samples = self.samples.lock();
        let older = samples.iter().rfind(|it| it.time.is_some_and(is_older));
        let before_start = (self.start.1.elapsed() > age).then_some(self.start.0);
        let older = older
            .map(|it| it.applied_index)
            .max(before_start)
            .unwrap_or(0);
        let later = samples.iter().filter(|it| it.applied_index > older);
        let unknown = later.take_while(|it| it.time.is_none()).last();
        let unknown = unknown.map_or(older, |it| it.applied_index);
        Cutoff { older, unknown }
    }
}

fn write(path: &Path, title: &str, samples: &[Sample]) -> io::Result<()> {
    let mut text = format!("{title}\n");
    for sample in samples {
        let index = sample.applied_index;
        let _ = match sample
            .time
            .map(|it| it.duration_since(SystemTime::UNIX_EPOCH))
        {
            Some(Ok(time)) => writeln!(text, "{index} {}", time.as_secs()),
            _ => writeln!(text, "{index} -"),
        };
    }
    side_file::replace(path, &text)
}

/// Returns the samples in a file that begins with the line `title`; `None` if anything about it is wrong.
fn read(path: &Path, title: &str) -> Option<Vec<Sample>> {
    let text = io::read_to_string(File::open(path).ok()?.take(FILE_LEN_MAX)).ok()?;
    let mut lines = text.strip_suffix('\n')?.lines();
    lines.next().filter(|line| *line == title)?;
    let sample = |line: &str| {
        let (index, seconds) = line.split_once(' ')?;
        let seconds: Option<u32> = match seconds {
            "-" => None,
            seconds => Some(seconds.parse().ok()?),
        };
        Some(Sample {
            applied_index: index.parse().ok()?,
            time: seconds.map(|it| SystemTime::UNIX_EPOCH + Duration::from_secs(it.into())),
        })
    };
    let samples: Vec<Sample> = lines.map(sample).collect::<Option<_>>()?;
    let is_sorted = samples.is_sorted_by_key(|sample| sample.applied_index);
    is_sorted.then_some(samples)
}

/// Drops samples, the more the older they are.
fn thin_out(samples: &mut Vec<Sample>, now: SystemTime) {
    let mut kept: Vec<Sample> = Vec::with_capacity(samples.len());
    let mut rest = samples.iter().rev().peekable();
    while let Some(sample) = rest.next() {
        let next = kept.last().and_then(|next| next.time);
        let before = rest.peek().and_then(|before| before.time);
        let is_dispensable = next.zip(before).is_some_and(|(next, before)| {
            let gap = next.duration_since(before).unwrap_or_default();
            gap < now.duration_since(next).unwrap_or_default() / PRECISION
        });
        if !is_dispensable {
            kept.push(*sample);
        }
    }
    // A clock that was set back may keep them all. The oldest one that stays then stands for all before it.
    kept.truncate(SAMPLE_COUNT_MAX / 2);
    kept.reverse();
    if let Some(oldest) = kept.first_mut() {
        oldest.time = None;
    }
    *samples = kept;
}

/// Formats a time as RFC 3339 does, in seconds.
pub(crate) fn rfc3339(time: SystemTime) -> String {
    // The clock of a machine without a battery begins before 1970 at worst.
    humantime::format_rfc3339_seconds(time.max(SystemTime::UNIX_EPOCH)).to_string()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn at(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn a_change_has_the_time_at_which_it_was_first_seen() {
        let timeline = Timeline::new(100);
        timeline.add(100, at(10));
        timeline.add(105, at(20));
        timeline.add(105, at(21));
        timeline.add(200, at(30));
        let time = |index| timeline.time_of(Revision::new(index, 0));
        assert_eq!(time(100), None, "from before the start");
        assert_eq!(time(101), Some(at(20)));
        assert_eq!(time(105), Some(at(20)));
        assert_eq!(time(106), Some(at(30)));
        assert!(time(201) > Some(at(30)), "just now");
    }

    #[test]
    fn times_survive_a_restart_and_none_is_invented() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir(dir.path().join("rocksdb")).expect("a directory");
        let start = |applied_index, run| {
            let timeline = Timeline::new(applied_index);
            timeline.attach(dir.path(), run);
            timeline
        };
        let times = |timeline: &Timeline| {
            [1, 5, 7, 9, 10].map(|index| timeline.time_of(Revision::new(index, 0)))
        };
        let first = start(1, "a");
        first.add(5, at(20));
        first.add(7, at(30));
        first.save();
        // Entries 8 and 9 were applied while the node caught up, or just before it was killed.
        let second = start(9, "a");
        second.add(10, at(40));
        second.save();
        let expected = [None, Some(at(20)), Some(at(30)), None, Some(at(40))];
        assert_eq!(times(&second), expected);
        assert_eq!(times(&start(10, "a")), expected);
        assert_eq!(times(&start(10, "restored")), [None; 5]);
        for damaged in ["5 2", "7 30\n5 20\n", "5 x\n", "5 99999999999999\n"] {
            let text = format!("hearth times 1 a\n{damaged}");
            fs::write(dir.path().join(FILE), text).expect("written");
            assert_eq!(times(&start(10, "a")), [None; 5], "{damaged}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cutoff_separates_older_entries_from_those_without_a_time() {
        let hours = |count: u64| Duration::from_secs(count * 3600);
        let ago = |count| SystemTime::now() - hours(count);
        let timeline = Timeline::new(10);
        sleep(hours(9)).await;
        timeline.add(20, ago(7));
        // The node was killed, and had applied ten more entries when it was back.
        timeline.samples.lock().push(Sample {
            applied_index: 30,
            time: None,
        });
        timeline.add(40, ago(3));
        let cutoff = |older, unknown| Cutoff { older, unknown };
        for (age, older, unknown) in [(2, 40, 40), (5, 20, 30), (8, 10, 10), (10, 0, 10)] {
            assert_eq!(timeline.cutoff(hours(age)), cutoff(older, unknown));
        }
        assert_eq!(timeline.cutoff(Duration::MAX), cutoff(0, 10));
    }

    #[test]
    fn no_single_node_decides_a_cutoff() {
        let cutoff = |older, unknown| Cutoff { older, unknown };
        let right = cutoff(25, 25);
        // It was killed, was cut off, or has a wrong clock or another log.
        for wrong in [cutoff(20, 30), cutoff(5, 5), cutoff(80, 80)] {
            assert_eq!(Cutoff::median(&[wrong, right, right]), Some(right));
            let both = cutoff(wrong.older.min(25), wrong.unknown.max(25));
            assert_eq!(Cutoff::median(&[right, wrong]), Some(both));
            assert_eq!(Cutoff::median(&[wrong]), Some(wrong));
        }
        assert_eq!(Cutoff::median(&[]), None);
    }

    #[test]
    fn a_file_of_format_1_is_read() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir(dir.path().join("rocksdb")).expect("a directory");
        let bytes = "hearth times 1 5f0c3a9e41d7b286\n1 -\n5 1700000000\n7 -\n9 1700000060\n";
        fs::write(dir.path().join("rocksdb/hearth-times"), bytes).expect("written");
        let timeline = Timeline::new(9);
        timeline.attach(dir.path(), "5f0c3a9e41d7b286");
        let times = [1, 2, 6, 9].map(|index| timeline.time_of(Revision::new(index, 0)));
        let expected = [None, Some(1_700_000_000), None, Some(1_700_000_060)];
        assert_eq!(times, expected.map(|seconds| seconds.map(at)));
    }

    #[test]
    #[ignore = "slow"]
    fn years_of_changes_take_little_memory_and_stay_precise() {
        let timeline = Timeline::new(0);
        let end = 3_000_000;
        for second in 1..=end {
            timeline.add(second, at(second));
        }
        assert!(timeline.samples.lock().len() <= SAMPLE_COUNT_MAX);
        for age in (0..end - 1).step_by(997) {
            let changed = end - age;
            let told = timeline.time_of(Revision::new(changed, 0)).expect("known");
            let late = told.duration_since(at(changed)).expect("never early");
            assert!(
                late.as_secs() <= age / 100 + 1,
                "{age} s ago: {late:?} late"
            );
        }
    }

    #[test]
    fn a_clock_that_goes_back_breaks_nothing() {
        let timeline = Timeline::new(0);
        for index in 1..50_000 {
            timeline.add(index, at(1_000_000 - index));
        }
        assert!(timeline.samples.lock().len() <= SAMPLE_COUNT_MAX);
        assert_eq!(
            rfc3339(SystemTime::UNIX_EPOCH - Duration::from_secs(5)),
            "1970-01-01T00:00:00Z"
        );
        assert_eq!(rfc3339(at(1_700_000_000)), "2023-11-14T22:13:20Z");
    }
}
