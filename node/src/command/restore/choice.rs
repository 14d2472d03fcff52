//! Chooses the copy that is continued, by the copies' contents. Names and modification times change when files are
//! copied. The newest copy is not always the right one either: a drill, or an old majority that returns, writes newer
//! backups of another history into the same folder.

use super::source::{ClusterCopy, ListedCopy, data_directories, is_data_directory, unreadable_backup, unusable};
use crate::command::init::InitError;
use machine::member::NodeId;
use std::{
    collections::BTreeSet,
    fs::canonicalize,
    path::{Path, PathBuf},
};
use storage::encryption::KeyRing;

/// Maximum surviving copies. The state of each is held in memory.
const SURVIVORS_MAX: usize = 32;

/// Adds the copies at these paths to `copies`, which has the node's own data directory if that is one. A path is a
/// backup, a data directory, or a folder of either. Of a folder of backups, one is taken.
pub(super) fn add_surviving(
    copies: &mut Vec<ClusterCopy>,
    named: &[PathBuf],
    ring: Option<&KeyRing>,
    warnings: &mut Vec<String>,
) -> Result<(), InitError> {
    let (mut directories, mut backups) = (BTreeSet::new(), Vec::new());
    for path in named {
        let inside = if path.is_file() { Vec::new() } else { data_directories(path)? };
        backups.extend(inside.is_empty().then_some(path));
        directories.extend(inside);
        if directories.len() + backups.len() > SURVIVORS_MAX {
            return Err(unusable(path, format!("more than {SURVIVORS_MAX} surviving copies: name the newest ones")));
        }
    }
    let own = copies.first().and_then(|own| canonicalize(&own.path).ok());
    for folder in directories.iter().filter(|folder| own.is_none() || canonicalize(folder).ok() != own) {
        copies.push(ClusterCopy { is_named: named.contains(folder), ..ClusterCopy::of_directory(folder, ring)? });
    }
    for path in backups {
        let copy = backup(path, copies, ring, warnings)?;
        copies.push(copy);
    }
    Ok(())
}

/// For `recover`: takes out the copy with the longest log, in Raft's order, among those of the node's own history that
/// have it as a member. The first of `copies` is its own directory.
pub(super) fn longest_log(
    copies: &mut Vec<ClusterCopy>,
    node: NodeId,
    warnings: &mut Vec<String>,
) -> Option<ClusterCopy> {
    let history = copies.first()?.history();
    let is_usable = |copy: &ClusterCopy| {
        copy.history() == history && copy.state().registry.members.get(&node).is_some_and(|own| !own.is_leaving())
    };
    // Of equal logs, the last one in this order is chosen, which is the node's own.
    let usable = copies.iter().enumerate().rev().filter(|(_, copy)| is_usable(copy));
    let (place, _) = usable.max_by_key(|(_, copy)| (copy.data.term(), copy.data.index()))?;
    let chosen = copies.remove(place);
    warnings.extend(copies.iter().filter(|copy| chosen.is_related(copy) && !chosen.includes(copy)).map(|copy| {
        format!(
            "{} has log entries that this node cannot continue from. Its revocations are kept. Its other changes, \
             its use of quotas and its usage records are lost: to keep them, recover from that copy instead.",
            copy.path.display()
        )
    }));
    Some(chosen)
}

/// Reads the named backup, or the right copy in the named folder. Data directories count only if it has no backup.
pub(super) fn backup(
    path: &Path,
    surviving: &[ClusterCopy],
    ring: Option<&KeyRing>,
    warnings: &mut Vec<String>,
) -> Result<ClusterCopy, InitError> {
    if !path.is_dir() {
        return ClusterCopy::of_backup(path, ring).map_err(unreadable_backup);
    }
    let mut listed = if is_data_directory(path)? { Vec::new() } else { ListedCopy::backups(path, ring, warnings)? };
    if listed.is_empty() {
        let directories = data_directories(path)?;
        if directories.len() > SURVIVORS_MAX {
            return Err(unusable(path, format!("contains more than {SURVIVORS_MAX} data directories: name one")));
        }
        for folder in directories {
            listed.push(ListedCopy::of(ClusterCopy::of_directory(&folder, ring)?));
        }
    }
    listed.sort_by_key(|copy| copy.head);
    newest(listed.into_iter().rev(), surviving, ring, warnings).map_err(|what| unusable(path, what))
}

/// The newest of these copies, which come newest first, that is on the line of the newest surviving copy. If that does
/// not decide between two branches or two clusters, the operator must.
fn newest(
    listed: impl Iterator<Item = ListedCopy>,
    surviving: &[ClusterCopy],
    ring: Option<&KeyRing>,
    warnings: &mut Vec<String>,
) -> Result<ClusterCopy, String> {
    let guide = |copy: &ClusterCopy| {
        surviving.iter().filter(|other| other.is_related(copy)).max_by_key(|other| other.state().at.wall)
    };
    let (mut chosen, mut bypassed): (Option<ClusterCopy>, Option<ClusterCopy>) = (None, None);
    let (mut settled, mut named) = (BTreeSet::new(), BTreeSet::new());
    for next in listed {
        let (_, _, history) = next.head;
        let copy = match (!settled.contains(&history)).then(|| next.read(ring, warnings)) {
            Some(Ok(Some(copy))) => copy,
            // A missing key must not bring back an older state.
            Some(Err(locked)) if chosen.is_none() => {
                return Err(format!("{locked}. To restore an older backup, name it"));
            }
            Some(Err(locked)) => {
                warnings.push(format!("An older backup is not compared: {locked}."));
                continue;
            }
            Some(Ok(None)) | None => continue,
        };
        if let Some(guide) = guide(&copy).filter(|guide| guide.ran_on_without(&copy)) {
            if named.insert(history) {
                warnings.push(format!(
                    "{} has run on without this backup, which is therefore chosen only if there is no other:\n  {}",
                    guide.path.display(),
                    copy.describe()
                ));
            }
            // An older copy of this history may be from before the fork.
            settled.extend((!guide.descends_from(history)).then_some(history));
            bypassed.get_or_insert(copy);
            continue;
        }
        settled.insert(history);
        if !surviving.is_empty() && guide(&copy).is_none() {
            warnings
                .push(format!("{} is skipped: no surviving directory belongs to its cluster.", copy.path.display()));
            continue;
        }
        let Some(newer) = &chosen else {
            chosen = Some(copy);
            continue;
        };
        let is_confirmed = guide(newer).is_some_and(|guide| guide.descends_from(newer.history()));
        let both = [newer.describe(), copy.describe()].join("\n  ");
        if !newer.is_related(&copy) {
            return Err(format!("contains backups of unrelated clusters. Name the file to restore:\n  {both}"));
        } else if !is_confirmed && !newer.includes(&copy) {
            return Err(format!(
                "contains backups of two histories, each with changes that the other lacks. One may be a drill's. Name \
                 the file to restore:\n  {both}"
            ));
        } else if !is_confirmed {
            warnings.push(format!(
                "The chosen backup is from after a recovery or restore. If that was a drill, name the second of these \
                 files instead:\n  {both}"
            ));
        }
    }
    chosen.or(bypassed).ok_or_else(|| {
        let text = format!("contains no backup that can be restored, and no data directory\n{}", warnings.join("\n"));
        text.trim_end().to_owned()
    })
}
