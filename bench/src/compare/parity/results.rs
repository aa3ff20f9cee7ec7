//! The output directory, with a subdirectory for each parity case and a combined report.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use super::outcome::CaseResult;
use super::report;

const RESULT_FILE: &str = "result.json";

pub(super) struct ResultDirectory {
    path: PathBuf,
    _lock: File,
}

impl ResultDirectory {
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir_all(path.join("cases"))
            .with_context(|| format!("cannot create {}", path.display()))?;

        let lock = File::open(path)?;
        lock.try_lock()
            .with_context(|| format!("another run uses {}; wait for it to end", path.display()))?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// Continues from the stored attempts, unless the case or the build has changed.
    pub fn resume(&self, new: CaseResult) -> anyhow::Result<CaseResult> {
        let stored = read(&self.case_directory(&new.name))?;
        Ok(stored.filter(|stored| new.can_continue_from(stored)).unwrap_or(new))
    }

    pub fn logs_of_next_attempt(&self, result: &CaseResult) -> PathBuf {
        self.case_directory(&result.name).join(format!("{}-{}", result.build, result.attempts.len() + 1))
    }

    pub fn save(&self, result: &CaseResult) -> anyhow::Result<()> {
        let directory = self.case_directory(&result.name);
        std::fs::create_dir_all(&directory)?;

        let temp_file = directory.join("result.tmp");
        std::fs::write(&temp_file, serde_json::to_string_pretty(result)?)?;
        Ok(std::fs::rename(temp_file, directory.join(RESULT_FILE))?)
    }

    /// Returns the path of the table.
    pub fn write_report(&self) -> anyhow::Result<PathBuf> {
        let mut results = Vec::new();
        for entry in self.path.join("cases").read_dir()? {
            results.extend(read(&entry?.path())?);
        }
        results.sort_by_key(|result| (result.name.parse().unwrap_or(u64::MAX), result.name.clone()));

        let table = self.path.join("parity.md");
        std::fs::write(&table, report::markdown(&results))?;
        std::fs::write(self.path.join("parity.svg"), report::svg(&results))?;
        Ok(table)
    }

    fn case_directory(&self, name: &str) -> PathBuf {
        self.path.join("cases").join(name)
    }
}

fn read(directory: &Path) -> anyhow::Result<Option<CaseResult>> {
    let file = directory.join(RESULT_FILE);
    if !file.exists() {
        return Ok(None);
    }

    serde_json::from_slice(&std::fs::read(&file)?)
        .with_context(|| format!("{} is not a valid result; delete it to run the case again", file.display()))
}
