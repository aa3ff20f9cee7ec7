//! Models the possible states of files and directories after a power loss.
//!
//! A prefix of each directory's changes survives, as on a journaling file system.
//!
//! A file's 4 KiB pages are written back independently and in any order, so each page may reflect any of its
//! versions. A page may also be torn at 512-byte sector boundaries. The file has any length that it had since
//! the last sync, and unwritten ranges are zero.

use super::Rng;

const SECTOR: usize = 512;
const SECTORS_PER_PAGE: usize = 8;

/// A change that is not durable yet.
#[derive(Clone, Debug)]
pub enum Change {
    /// A positional write.
    Write {
        /// The file position.
        at: usize,
        /// The data written.
        bytes: Vec<u8>,
    },
    /// A truncation, or an extension with zeros.
    SetLen(usize),
}

impl Change {
    /// Applies the change to `content`.
    pub fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::SetLen(len) => content.resize(*len, 0),
            Self::Write { at, bytes } => {
                if content.len() < at + bytes.len() {
                    content.resize(at + bytes.len(), 0);
                }
                if let Some(to) = content.get_mut(*at..*at + bytes.len()) {
                    to.copy_from_slice(bytes);
                }
            }
        }
    }
}

/// Picks a possible post-crash content, given the durable content and the unsynced changes.
#[must_use]
pub fn content_after_crash(durable: &[u8], changes: &[Change], rng: &mut Rng) -> Vec<u8> {
    if changes.is_empty() || rng.one_in(5) {
        return durable.to_vec();
    }

    let versions = lengths(durable, changes);
    let longest = versions.iter().copied().max().unwrap_or_default();
    let chosen = choose_sector_versions(longest.div_ceil(SECTOR), changes.len(), rng);

    let mut image = vec![0; longest];
    let mut content = durable.to_vec();
    keep_sectors(&mut image, &content, &chosen, 0);
    for (version, change) in (1..).zip(changes) {
        change.apply(&mut content);
        keep_sectors(&mut image, &content, &chosen, version);
    }

    // Favor the latest length, because data and length are usually written back together.
    let at = if rng.one_in(2) { changes.len() } else { rng.below(changes.len() + 1) };
    image.truncate(versions.get(at).copied().unwrap_or_default());
    image
}

/// Picks the directory changes that survive a crash: a random prefix per directory.
pub fn surviving_changes<'a, T, D: PartialEq>(
    changes: &'a [T],
    dir: impl Fn(&'a T) -> D,
    rng: &mut Rng,
) -> Vec<&'a T> {
    let mut counts: Vec<(D, usize)> = Vec::new();
    for change in changes {
        let dir = dir(change);
        match counts.iter_mut().find(|(known, _)| *known == dir) {
            Some((_, count)) => *count += 1,
            None => counts.push((dir, 1)),
        }
    }

    for (_, count) in &mut counts {
        *count = if rng.one_in(3) { *count } else { rng.below(*count + 1) };
    }

    let mut survives = |change: &&'a T| {
        let dir = dir(change);
        let Some((_, count)) = counts.iter_mut().find(|(known, _)| *known == dir) else { return false };
        let survives = *count > 0;
        *count = count.saturating_sub(1);
        survives
    };
    changes.iter().filter(|change| survives(change)).collect()
}

/// The file length before any change and after each change.
fn lengths(durable: &[u8], changes: &[Change]) -> Vec<usize> {
    let mut len = durable.len();
    let mut all = vec![len];
    for change in changes {
        len = match change {
            Change::SetLen(len) => *len,
            Change::Write { at, bytes } => len.max(at + bytes.len()),
        };
        all.push(len);
    }
    all
}

/// Picks for each sector the number of changes that had been applied when it was written back.
fn choose_sector_versions(sectors: usize, changes: usize, rng: &mut Rng) -> Vec<usize> {
    let mut chosen = Vec::with_capacity(sectors);
    let mostly_new = rng.one_in(2);
    while chosen.len() < sectors {
        let version = |rng: &mut Rng| {
            if mostly_new && !rng.one_in(4) { changes } else { rng.below(changes + 1) }
        };
        let page = version(rng);
        let other = version(rng);
        let torn = rng.one_in(4);
        for _ in 0..SECTORS_PER_PAGE.min(sectors - chosen.len()) {
            chosen.push(if torn && rng.one_in(2) { other } else { page });
        }
    }
    chosen
}

fn keep_sectors(image: &mut [u8], content: &[u8], chosen: &[usize], version: usize) {
    for ((to, from), at) in image.chunks_mut(SECTOR).zip(content.chunks(SECTOR)).zip(chosen) {
        if *at == version {
            for (to, from) in to.iter_mut().zip(from) {
                *to = *from;
            }
        }
    }
}
