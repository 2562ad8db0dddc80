//! A directory of backups, as `keva backup --keep` writes it: their names, their order, and which of them
//! stay.
//!
//! A name is `keva-000042-2026-03-01T031700Z.backup`. The number gives the order: it is one more than the
//! highest in the directory. The date is only for people, because clocks jump. Revisions give no order
//! either: they start again in a new cluster.

use std::fs;
use std::io::ErrorKind;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use jiff::civil::{DateTime, datetime};

use crate::tools::backup::summary::{Difference, Summary};
use crate::tools::failure::Failure;
use crate::tools::terminal::output::warn;
use crate::tools::terminal::progress::ProgressMeter;

/// The name of the temporary file that becomes the next backup. With one name for all runs, killed runs leave at most
/// one file, and its lock keeps two runs from choosing the same number.
pub(crate) const TEMP_NAME: &str = "keva-backup.part";
/// The pattern of the date in a backup's file name. Each 0 stands for a digit.
const DATE_SHAPE: &str = "0000-00-00T000000Z";
const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

/// The path for a new backup. The caller holds the lock of [`TEMP_NAME`].
pub(crate) fn next_path(directory: &Path) -> Result<PathBuf, Failure> {
    let highest = highest_number(directory)?.unwrap_or(0);
    let number = highest.checked_add(1).ok_or_else(|| {
        Failure::failed(format!(
            "a backup has the highest possible number, {highest}; rename that backup in {}",
            directory.display()
        ))
    })?;
    Ok(directory.join(name(number, SystemTime::now())))
}

/// Whether this is the first backup that its directory got.
pub(crate) fn is_first(path: &Path) -> bool {
    number_of(path) == Some(1)
}

/// What [`prune`] has done and found.
#[derive(Default)]
pub(crate) struct Pruned {
    pub(crate) removed: Vec<PathBuf>,
    /// Why the new backup is suspicious beside the previous one.
    pub(crate) suspicion: Option<String>,
}

/// Removes old backups after `new` was synced. Backups after `new` belong to a later run, and are left to it.
pub(crate) fn prune(directory: &Path, new: &Path, keep: NonZeroUsize) -> Result<Pruned, Failure> {
    let paths: Vec<PathBuf> = backups(directory)?.into_iter().skip_while(|path| path != new).collect();
    let summaries = verify_all(&paths);
    let Some(Some(newest)) = summaries.first() else {
        if highest_number(directory)? > number_of(new) {
            // A later run has finished meanwhile, and may have removed it.
            return Ok(Pruned::default());
        }
        let problem = "cannot be read back, so no older backup was removed; check the disk";
        return Err(Failure::failed(format!("{} {problem}", new.display())));
    };

    let describe = |index: usize, difference: Difference| {
        format!(
            "the new backup {} {}. {} That file stays, whatever --keep says, until a newer backup of its \
             cluster has half as much data. Rename it to keep it longer, or remove it if you do not need it",
            difference.comparison(),
            paths[index].display(),
            difference.question()
        )
    };
    let previous = (1..summaries.len()).find(|index| summaries[*index].is_some());
    let mut suspicion = None;
    for (index, difference) in irreplaceable(&summaries, Summary::difference) {
        let older = summaries[index].as_ref().expect("a damaged backup can be replaced");
        if Some(index) == previous
            && !older.is_short_lived()
            && let Some(difference) = newest.suspicious_difference(older)
        {
            suspicion = Some(describe(index, difference));
        } else if count_newer(&summaries, index, newest) >= keep.get() {
            // The user has a file to remove.
            warn(&describe(index, difference));
        }
    }

    let surplus = surplus(&summaries, keep);
    let surplus: Vec<PathBuf> = surplus.into_iter().map(|index| paths[index].clone()).collect();
    // One file that cannot be removed must not make the others pile up.
    let results: Vec<_> = surplus.iter().rev().map(|path| remove(path)).collect();
    for result in results {
        result?;
    }
    Ok(Pruned { removed: surplus, suspicion })
}

/// Finds the newest intact backup in the directory, and warns of those that it skips. Also describes the older backups
/// that the user may have meant instead.
pub(crate) fn newest_intact(directory: &Path) -> Result<(PathBuf, Vec<String>), Failure> {
    let refusal =
        |path: &Path, reason| Failure::usage(format!("cannot restore {}: {reason}", path.display()));
    let paths = backups(directory).map_err(Failure::usage)?;
    for (index, path) in paths.iter().enumerate() {
        match Summary::read(path, ProgressMeter::start("checking keys")) {
            Ok(newest) => return Ok((path.clone(), describe_alternatives(newest, &paths[index..]))),
            // The file is probably intact, so an older one would lose writes needlessly.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return Err(refusal(path, format!("{error}; use sudo, or run as the file's owner")));
            }
            Err(error) => warn(&format!("skipping {}: {error}", path.display())),
        }
    }
    let reason =
        "the directory has no intact backup from keva backup --keep; name a file, or another directory";
    Err(refusal(directory, reason.to_owned()))
}

/// Describes the backups that may be better than `newest`, which is the first of `paths`.
fn describe_alternatives(newest: Summary, paths: &[PathBuf]) -> Vec<String> {
    let mut summaries = vec![Some(newest)];
    for path in &paths[1..] {
        summaries.push(Summary::read(path, ProgressMeter::start("comparing keys")).ok());
    }

    let mut descriptions = Vec::new();
    for (index, difference) in irreplaceable(&summaries, Summary::suspicious_difference) {
        descriptions.push(format!(
            "the newest backup, {}, {} {}. {} Name the file that you want instead of the directory",
            paths[0].display(),
            difference.comparison(),
            paths[index].display(),
            difference.question()
        ));
    }
    descriptions
}

/// The backups that no newer one can replace, each with its position and its difference from the newest.
/// `summaries` has the newest backup first, and `None` for a damaged one.
fn irreplaceable(
    summaries: &[Option<Summary>],
    compare: fn(&Summary, &Summary) -> Option<Difference>,
) -> Vec<(usize, Difference)> {
    let Some(Some(newest)) = summaries.first() else { return Vec::new() };
    let mut found = Vec::new();
    for (index, older) in summaries.iter().enumerate() {
        let Some(older) = older else { continue };
        let Some(difference) = compare(newest, older) else { continue };
        let is_replaced = summaries[..index].iter().flatten().any(|newer| compare(newer, older).is_none());
        if !is_replaced {
            found.push((index, difference));
        }
    }
    found
}

/// The positions of the backups to remove: those that are old, unless they are [`irreplaceable`].
fn surplus(summaries: &[Option<Summary>], keep: NonZeroUsize) -> Vec<usize> {
    let Some(Some(newest)) = summaries.first() else { return Vec::new() };
    let spared: Vec<usize> =
        irreplaceable(summaries, Summary::difference).into_iter().map(|(index, _)| index).collect();
    let is_old = |index: usize| count_newer(summaries, index, newest) >= keep.get();
    (0..summaries.len()).filter(|index| is_old(*index) && !spared.contains(index)).collect()
}

/// How many intact backups of the cluster of `newest` are newer than the one at `index`.
fn count_newer(summaries: &[Option<Summary>], index: usize, newest: &Summary) -> usize {
    summaries[..index].iter().flatten().filter(|newer| newer.has_same_cluster(newest)).count()
}

fn remove(path: &Path) -> Result<(), Failure> {
    match fs::remove_file(path) {
        // A later run may have been faster.
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Failure::failed(format!(
            "the backup is saved, but the old backup {} cannot be removed: {error}; remove it yourself",
            path.display()
        ))),
        _ => Ok(()),
    }
}

/// Reads all these backups, and warns of those that are not intact.
fn verify_all(paths: &[PathBuf]) -> Vec<Option<Summary>> {
    let mut progress = ProgressMeter::start("checking backups");
    let mut summaries = Vec::new();
    for (done, path) in (0..).zip(paths) {
        progress.report(done, paths.len() as u64);
        let result = Summary::read(path, ProgressMeter::default());
        if let Err(error) = &result
            && error.kind() != ErrorKind::NotFound
        {
            warn(&format!("{} does not count as a backup: {error}", path.display()));
        }
        summaries.push(result.ok());
    }
    summaries
}

/// Lists the backups in the directory, newest first. Links and directories are left out whatever their names, because
/// Keva creates none, so they are the user's.
fn backups(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let paths = numbered(directory)?.into_iter().map(|(_, path)| path);
    Ok(paths.filter(|path| path.symlink_metadata().is_ok_and(|metadata| metadata.is_file())).collect())
}

fn highest_number(directory: &Path) -> Result<Option<u64>, Failure> {
    Ok(numbered(directory)?.first().map(|(number, _)| *number))
}

/// Everything that is named like a backup, highest number first.
fn numbered(directory: &Path) -> Result<Vec<(u64, PathBuf)>, Failure> {
    let failure = |error| Failure::failed(format!("cannot list {}: {error}", directory.display()));
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(failure)? {
        let path = entry.map_err(failure)?.path();
        if let Some(number) = number_of(&path) {
            found.push((number, path));
        }
    }

    found.sort();
    found.reverse();
    Ok(found)
}

/// The file name of the backup with this number and time. It has no colons, because FAT and SMB refuse them.
fn name(number: u64, time: SystemTime) -> String {
    // Any clock gives a date from 1970 to 9999.
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let date = EPOCH.saturating_add(since_epoch);
    format!(
        "keva-{number:06}-{}T{:02}{:02}{:02}Z.backup",
        date.date(),
        date.hour(),
        date.minute(),
        date.second()
    )
}

/// The number in a file's name, if [`name`] can have made it.
fn number_of(path: &Path) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    let (digits, date) = name.strip_prefix("keva-")?.strip_suffix(".backup")?.split_once('-')?;
    let number: u64 = digits.parse().ok()?;

    let shape = date.replace(|character: char| character.is_ascii_digit(), "0");
    if shape != DATE_SHAPE || format!("{number:06}") != digits {
        return None;
    }
    Some(number)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::tools::backup::summary::Amount;

    const DAMAGED: Option<Summary> = None;

    fn sized(keys: u64, bytes: u64) -> Option<Summary> {
        let data = Amount { keys, bytes };
        Some(Summary {
            revision: 7,
            cluster: None,
            data,
            permanent: data,
            lasting: data,
            lasting_or_aged: data,
        })
    }

    fn with_locks(keys: u64, locks: u64) -> Option<Summary> {
        Some(Summary { data: Amount { keys: keys + locks, bytes: 0 }, ..sized(keys, 0)? })
    }

    fn full(revision: u64) -> Option<Summary> {
        Some(Summary { revision, ..sized(5, 100)? })
    }

    fn empty(revision: u64) -> Option<Summary> {
        Some(Summary { revision, ..sized(0, 100)? })
    }

    fn of(cluster: &str, keys: u64) -> Option<Summary> {
        Some(Summary { cluster: Some(cluster.into()), ..sized(keys, 100)? })
    }

    #[test]
    fn old_backups_go_unless_the_newer_ones_cannot_replace_them() {
        type Case<'a> = (&'a str, usize, &'a [Option<Summary>], &'a [usize]);
        let cases: [Case<'_>; 25] = [
            ("too few", 3, &[full(9), full(8)], &[]),
            ("the oldest go", 2, &[full(9), full(8), full(7), full(6)], &[2, 3]),
            ("no writes in between", 1, &[full(9), full(9)], &[1]),
            ("damaged ones do not count", 2, &[full(9), DAMAGED, DAMAGED, full(6), full(5)], &[4]),
            ("damaged ones go when they are old", 2, &[full(9), full(8), DAMAGED], &[2]),
            ("the new one is damaged", 1, &[DAMAGED, full(8), full(7)], &[]),
            ("emptied", 1, &[empty(9), empty(8), DAMAGED, full(6), full(5)], &[1, 2, 4]),
            ("always empty", 1, &[empty(2), empty(8)], &[1]),
            ("replaced", 2, &[full(3), full(2), full(1), full(90), full(80)], &[2, 4]),
            ("replaced, then emptied", 1, &[empty(3), full(2), full(90), full(80)], &[3]),
            ("replaced, then stale", 1, &[full(2), full(3), full(90), full(80)], &[3]),
            ("restored or recovered", 1, &[full(1 << 40), full(90)], &[1]),
            ("most keys were deleted", 1, &[sized(3, 0), sized(3, 0), sized(90, 0), sized(90, 0)], &[1, 3]),
            ("most bytes were deleted", 1, &[sized(9, 900), sized(9, 1 << 20)], &[]),
            ("half is left", 1, &[sized(45, 1 << 19), sized(90, 1 << 20)], &[1]),
            ("a lock was released", 1, &[sized(1, 100), sized(3, 900)], &[1]),
            ("only locks are left", 1, &[with_locks(0, 9), with_locks(0, 9), with_locks(1, 9)], &[1]),
            ("locks outnumber the lost keys", 1, &[with_locks(1, 90), with_locks(9, 90)], &[]),
            ("many locks were released", 1, &[with_locks(1, 0), with_locks(1, 90)], &[1]),
            ("all data had a time to live", 1, &[with_locks(0, 1), with_locks(0, 90)], &[]),
            ("the keys are back", 1, &[sized(90, 0), sized(3, 0), sized(90, 0)], &[1, 2]),
            ("two clusters", 2, &[of("a", 5), of("b", 5), of("a", 5), of("b", 5), of("a", 5)], &[3, 4]),
            ("the last of a cluster", 1, &[of("a", 5), of("a", 5), of("b", 5), of("b", 5)], &[1, 3]),
            ("the last large one of another", 1, &[of("a", 90), of("b", 1), of("b", 90)], &[]),
            ("an earlier release", 1, &[of("a", 5), sized(5, 100)], &[1]),
        ];
        for (case, keep, summaries, expected) in cases {
            let keep = NonZeroUsize::new(keep).expect("not 0");
            assert_eq!(surplus(summaries, keep), expected, "{case}");
        }
    }

    #[test]
    fn every_clock_gives_a_name_that_is_recognized() {
        let seconds = Duration::from_secs;
        for (number, time, expected) in [
            (42, UNIX_EPOCH + seconds(1_709_176_620), "keva-000042-2024-02-29T031700Z.backup"),
            (1, UNIX_EPOCH - seconds(5), "keva-000001-1970-01-01T000000Z.backup"),
            (1_000_000, UNIX_EPOCH + seconds(1 << 40), "keva-1000000-9999-12-31T235959Z.backup"),
        ] {
            assert_eq!(name(number, time), expected);
            assert_eq!(number_of(expected.as_ref()), Some(number));
        }
    }

    #[test]
    fn similar_names_are_not_backups() {
        for name in [
            TEMP_NAME,
            "keva-000042-2024-02-29T031700Z.backup.gz",
            "keva-000042-before-the-upgrade.backup",
            "keva-42-2024-02-29T031700Z.backup",
            "keva-+00042-2024-02-29T031700Z.backup",
            "keva-2024-02-29.backup",
        ] {
            assert_eq!(number_of(name.as_ref()), None, "{name}");
        }
    }
}
