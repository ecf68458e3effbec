//! The steps that a run has passed. A full run keeps them in a file until its end, so that it can
//! resume.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::changes::Tree;
use super::times::Times;

#[derive(Deserialize, Serialize)]
pub struct Progress {
    #[serde(skip)]
    file: Option<PathBuf>,
    /// Until it is, the file may belong to the run that `--restart` replaces.
    #[serde(skip)]
    is_saved: bool,
    /// A resumed run keeps its seed, so that a failure does not go away with it.
    seed: u64,
    passes: BTreeMap<String, Pass>,
}

/// A step's success.
#[derive(Deserialize, Serialize)]
pub struct Pass {
    /// The files with which it passed.
    pub tree: Tree,
    pub times: Times,
}

impl Progress {
    pub fn new(file: Option<PathBuf>, seed: u64) -> Progress {
        Progress {
            file,
            is_saved: false,
            seed,
            passes: BTreeMap::new(),
        }
    }

    /// Reads the progress of an unfinished run, if there is one.
    pub fn load(file: &Path) -> Result<Option<Progress>> {
        if !file.exists() {
            return Ok(None);
        }
        let saved: Progress = serde_json::from_slice(&fs::read(file)?)
            .with_context(|| format!("cannot resume from {}: pass --restart", file.display()))?;
        Ok(Some(Progress {
            file: Some(file.to_owned()),
            is_saved: true,
            ..saved
        }))
    }

    pub fn seed(&self) -> u64 {
        self.seed
    }

    pub fn find_pass(&self, step: &str) -> Option<&Pass> {
        self.passes.get(step)
    }

    pub fn record_start(&mut self, step: &str) -> Result<()> {
        self.update_passes(|passes| drop(passes.remove(step)))
    }

    pub fn record_pass(&mut self, step: &str, pass: Pass) -> Result<()> {
        self.update_passes(|passes| drop(passes.insert(step.to_owned(), pass)))
    }

    /// Deletes the file, so that the next run starts from its first step with a new seed.
    pub fn finish(&self) -> Result<()> {
        match &self.file {
            Some(file) if file.exists() => Ok(fs::remove_file(file)?),
            _ => Ok(()),
        }
    }

    fn update_passes(&mut self, update: impl FnOnce(&mut BTreeMap<String, Pass>)) -> Result<()> {
        let Some(file) = &self.file else {
            update(&mut self.passes);
            return Ok(());
        };
        file.parent().map(fs::create_dir_all).transpose()?;

        // With `--step`, another process may have recorded a step of the same run meanwhile.
        let lock = File::create(file.with_extension("lock"))?;
        lock.lock()?;
        if self.is_saved {
            let saved = Progress::load(file)?.filter(|saved| saved.seed == self.seed);
            self.passes = saved
                .context("another process has finished or restarted this full run")?
                .passes;
        }
        update(&mut self.passes);
        self.is_saved = true;

        // A run may be killed at any moment.
        let draft = file.with_extension("new");
        fs::write(&draft, serde_json::to_vec_pretty(self)?)
            .with_context(|| draft.display().to_string())?;
        Ok(fs::rename(draft, file)?)
    }
}
