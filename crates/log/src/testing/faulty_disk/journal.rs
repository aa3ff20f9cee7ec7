//! Tracks the current and the durable state of directory entries and file contents, and the unsynced changes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::testing::Rng;
use crate::testing::crash::{Change, content_after_crash, surviving_changes};

#[derive(Debug, Default)]
pub(super) struct Journal {
    entries: DirEntries,
    durable_entries: DirEntries,
    entry_changes: Vec<EntryChange>,
    inode_count: u64,
}

/// All directory entries, keyed by the directory's inode number and the name. A renamed directory keeps its
/// number, and therefore its entries.
type DirEntries = BTreeMap<Entry, Arc<Inode>>;
type Entry = (u64, String);

/// The inode number of the root directory.
const ROOT: u64 = 0;

#[derive(Debug)]
pub(super) struct Inode {
    /// The inode number, assigned in creation order.
    pub(super) number: u64,
    pub(super) is_dir: bool,
    pub(super) content: Mutex<Content>,
}

#[derive(Debug, Default)]
pub(super) struct Content {
    pub(super) bytes: Vec<u8>,
    durable: Vec<u8>,
    changes: Vec<Change>,
    pub(super) modified: Option<i64>,
}

impl Content {
    pub(super) fn change(&mut self, change: Change) {
        change.apply(&mut self.bytes);
        self.changes.push(change);
    }

    pub(super) fn sync(&mut self) {
        for change in std::mem::take(&mut self.changes) {
            change.apply(&mut self.durable);
        }
    }
}

#[derive(Clone, Debug)]
enum EntryChange {
    Create(Entry, Arc<Inode>),
    Rename(Entry, Entry),
    Remove(Entry),
}

impl EntryChange {
    fn dir(&self) -> u64 {
        match self {
            Self::Create(entry, _) | Self::Rename(entry, _) | Self::Remove(entry) => entry.0,
        }
    }

    fn apply(&self, entries: &mut DirEntries) {
        match self {
            Self::Create(entry, inode) => {
                entries.insert(entry.clone(), Arc::clone(inode));
            }
            Self::Rename(from, to) => {
                if let Some(inode) = entries.remove(from) {
                    entries.insert(to.clone(), inode);
                }
            }
            Self::Remove(entry) => {
                entries.remove(entry);
            }
        }
    }
}

/// The components of a path, starting at the root.
fn parts(path: &Path) -> impl Iterator<Item = String> {
    path.components().filter_map(|part| match part {
        Component::Normal(name) => Some(name.to_string_lossy().into_owned()),
        _ => None,
    })
}

/// The entries of one directory.
fn entries_of(entries: &DirEntries, dir: u64) -> impl Iterator<Item = (&Entry, &Arc<Inode>)> {
    entries.range((dir, String::new())..).take_while(move |(entry, _)| entry.0 == dir)
}

/// All entries under a directory, recursively.
fn descendants_of(entries: &DirEntries, dir: u64) -> Vec<(Entry, Arc<Inode>)> {
    let mut descendants = Vec::new();
    let mut dirs = vec![dir];
    while let Some(dir) = dirs.pop() {
        for (entry, inode) in entries_of(entries, dir) {
            dirs.extend(inode.is_dir.then_some(inode.number));
            descendants.push((entry.clone(), Arc::clone(inode)));
        }
    }
    descendants
}

impl Journal {
    pub(super) fn lookup(&self, path: &Path) -> io::Result<Arc<Inode>> {
        self.entries.get(&self.entry(path)?).cloned().ok_or_else(|| ErrorKind::NotFound.into())
    }

    pub(super) fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        Ok(entries_of(&self.entries, self.lookup(dir)?.number).map(|((_, name), _)| name.clone()).collect())
    }

    /// All paths under a directory, with parents before their children.
    pub(super) fn walk(&self, dir: &Path) -> io::Result<Vec<(PathBuf, Arc<Inode>)>> {
        let mut all = Vec::new();
        for path in self.list(dir)?.into_iter().map(|name| dir.join(name)) {
            let inode = self.lookup(&path)?;
            let inner = if inode.is_dir { self.walk(&path)? } else { Vec::new() };
            all.extend([(path, inode)].into_iter().chain(inner));
        }
        Ok(all)
    }

    pub(super) fn create_file(&mut self, path: &Path) -> io::Result<Arc<Inode>> {
        let entry = self.entry(path)?;
        Ok(self.create(entry, false, false))
    }

    /// Creates the missing directories. With `is_durable`, they need no sync.
    pub(super) fn create_dirs(&mut self, dir: &Path, is_durable: bool) {
        let mut parent = ROOT;
        for part in parts(dir) {
            let entry = (parent, part);
            let known = self.entries.get(&entry).map(|inode| inode.number);
            parent = known.unwrap_or_else(|| self.create(entry, true, is_durable).number);
        }
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        self.lookup(from)?;
        self.record_change(EntryChange::Rename(self.entry(from)?, self.entry(to)?));
        Ok(())
    }

    pub(super) fn remove_file(&mut self, path: &Path) {
        if let Ok(entry) = self.lookup(path).and_then(|_| self.entry(path)) {
            self.record_change(EntryChange::Remove(entry));
        }
    }

    /// Removes a directory recursively and durably.
    pub(super) fn remove_dir(&mut self, dir: &Path) {
        let Ok(inode) = self.lookup(dir) else { return };
        let mut removed: BTreeSet<u64> =
            descendants_of(&self.entries, inode.number).iter().map(|child| child.1.number).collect();
        removed.insert(inode.number);

        let is_retained = |entry: &Entry, inode: &Arc<Inode>| {
            !removed.contains(&entry.0) && !removed.contains(&inode.number)
        };
        self.entries.retain(|entry, inode| is_retained(entry, inode));
        self.durable_entries.retain(|entry, inode| is_retained(entry, inode));
        self.entry_changes.retain(|change| match change {
            EntryChange::Create(entry, inode) => is_retained(entry, inode),
            other => !removed.contains(&other.dir()),
        });
    }

    /// Makes the pending changes durable in the directories that match `within`.
    pub(super) fn sync_dir_entries(&mut self, within: impl Fn(u64) -> bool) {
        for change in std::mem::take(&mut self.entry_changes) {
            if within(change.dir()) {
                change.apply(&mut self.durable_entries);
            } else {
                self.entry_changes.push(change);
            }
        }
    }

    /// Makes a directory and everything under it durable.
    pub(super) fn sync_tree(&mut self, dir: u64) {
        let all = descendants_of(&self.entries, dir);
        for (_, inode) in all.iter() {
            inode.content.lock().sync();
        }
        self.sync_dir_entries(|changed| {
            changed == dir || all.iter().any(|(_, inode)| inode.number == changed)
        });
    }

    /// Makes the current state durable.
    pub(super) fn make_durable(&mut self) {
        self.entries.values().for_each(|inode| inode.content.lock().sync());
        self.durable_entries = self.entries.clone();
        self.entry_changes.clear();
    }

    /// Moves to a random state that a power loss could leave.
    pub(super) fn cut_power(&mut self, seed: u64) {
        let mut rng = Rng::new(seed);
        let mut entries = self.durable_entries.clone();
        for change in surviving_changes(&self.entry_changes, EntryChange::dir, &mut rng) {
            change.apply(&mut entries);
        }
        // Drop the contents of lost directories.
        let entries: DirEntries = descendants_of(&entries, ROOT).into_iter().collect();

        let mut inodes: Vec<_> = entries.values().filter(|inode| !inode.is_dir).cloned().collect();
        inodes.sort_by_key(|inode| inode.number);
        inodes.dedup_by_key(|inode| inode.number);
        for inode in inodes {
            let mut content = inode.content.lock();
            if !content.changes.is_empty() {
                content.bytes = content_after_crash(&content.durable, &content.changes, &mut rng);
                content.durable = content.bytes.clone();
                content.changes.clear();
            }
        }

        self.durable_entries = entries.clone();
        self.entries = entries;
        self.entry_changes.clear();
    }

    /// Resolves a path to its parent's inode number and its file name.
    fn entry(&self, path: &Path) -> io::Result<Entry> {
        let mut parts: Vec<String> = parts(path).collect();
        let name = parts.pop().ok_or(ErrorKind::InvalidInput)?;

        let mut dir = ROOT;
        for part in parts {
            dir = self
                .entries
                .get(&(dir, part))
                .filter(|inode| inode.is_dir)
                .ok_or(ErrorKind::NotFound)?
                .number;
        }
        Ok((dir, name))
    }

    fn create(&mut self, entry: Entry, is_dir: bool, is_durable: bool) -> Arc<Inode> {
        self.inode_count += 1;
        let inode = Arc::new(Inode { number: self.inode_count, is_dir, content: Mutex::default() });

        let change = EntryChange::Create(entry, Arc::clone(&inode));
        if is_durable {
            change.apply(&mut self.entries);
            change.apply(&mut self.durable_entries);
        } else {
            self.record_change(change);
        }
        inode
    }

    fn record_change(&mut self, change: EntryChange) {
        change.apply(&mut self.entries);
        self.entry_changes.push(change);
    }
}
