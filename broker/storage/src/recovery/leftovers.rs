//! Cleans up the files that an interrupted operation left in a partition directory.
//!
//! ```text
//! .prefix.tmp              becomes the .log if that has been quarantined; otherwise removed
//! .deleted .tmp .cleaned   removed
//! .swap                    the new segment is whole: it replaces what it covers, unless a .cleaned file of the same split is still there
//! ```
//!
//! This only renames and removes whole files, so it can be interrupted and repeated with the same result. Source:
//! `LogLoader.load`, `removeTempFilesAndCollectSwapFiles`.

use std::collections::BTreeSet;

use milena_protocol::types::Offset;

use super::Loader;
use crate::disk::{DirEntry, Open};
use crate::error::{DiskError, StorageError};
use crate::removal::Reason;
use crate::scan::HeaderScan;
use crate::segment::{
    CLEANED, DELETED, INDEX, LOG, PREFIX, SWAP, TEMPORARY, TIME_INDEX, TRANSACTION_INDEX, parse_offset,
};

impl Loader<'_> {
    /// Finishes deletions, removes incomplete files, and completes a compaction that reached `.swap`. Returns the listing.
    pub(super) fn finish_interrupted_work(&mut self) -> Result<Vec<DirEntry>, StorageError> {
        let mut listing = self.list()?;
        if self.finish_quarantine(&listing)? {
            listing = self.list()?;
        }

        let is_leftover = |name: &str| [DELETED, CLEANED, TEMPORARY].iter().any(|suffix| name.ends_with(suffix));
        let cleaned = listing.iter().filter(|entry| entry.name.ends_with(CLEANED));
        let first_cleaned = cleaned.filter_map(|entry| base_offset_of(&entry.name)).min();
        let leftovers: Vec<String> =
            listing.iter().filter(|entry| is_leftover(&entry.name)).map(|entry| entry.name.clone()).collect();
        let mut swaps: Vec<&DirEntry> = listing.iter().filter(|entry| entry.name.ends_with(SWAP)).collect();
        if let Some(first_cleaned) = first_cleaned {
            // A swap at or after a file that is still being cleaned belongs to the same unfinished split.
            let (unfinished, finished): (Vec<&DirEntry>, Vec<&DirEntry>) = swaps
                .into_iter()
                .partition(|entry| base_offset_of(&entry.name).is_none_or(|base| base >= first_cleaned));
            // These swaps are removed before the `.cleaned` file. Without that file, the next startup would take them for finished.
            if !unfinished.is_empty() {
                unfinished.iter().try_for_each(|entry| self.remove_for(&entry.name, Reason::Decided))?;
                self.sync_dir()?;
            }
            swaps = finished;
        }

        let swaps: Vec<String> = swaps.into_iter().map(|entry| entry.name.clone()).collect();
        for name in &leftovers {
            self.remove_for(name, Reason::Decided)?;
        }
        if !swaps.is_empty() {
            self.finish_swaps(&swaps, &listing)?;
        }

        if !leftovers.is_empty() || !swaps.is_empty() {
            listing = self.list()?;
        }
        Ok(listing)
    }

    /// Renames a copied prefix to `.log`, if a truncation has quarantined the original segment. Returns whether it
    /// renamed one.
    fn finish_quarantine(&mut self, listing: &[DirEntry]) -> Result<bool, DiskError> {
        let mut is_changed = false;
        for (entry, base) in listing.iter().filter_map(|entry| Some((entry, entry.name.strip_suffix(PREFIX)?))) {
            let log = format!("{base}{LOG}");
            if listing.iter().all(|entry| entry.name != log) {
                let from = self.open.dir.join(&entry.name);
                let to = self.open.dir.join(log);
                self.location.disk().rename(&from, &to).map_err(DiskError::new("rename", &from))?;
                self.sync_dir()?;
                self.names_changed = true;
                is_changed = true;
            }
        }
        Ok(is_changed)
    }

    fn finish_swaps(&mut self, swaps: &[String], listing: &[DirEntry]) -> Result<(), StorageError> {
        let mut replaced: Option<(Offset, Offset)> = None;
        for name in swaps.iter().filter(|name| name.strip_suffix(SWAP).is_some_and(|name| name.ends_with(LOG))) {
            let Some(base) = base_offset_of(name) else { continue };
            let path = self.open.dir.join(name);
            let open = || {
                let file = self.location.disk().open(&path, Open::Read)?;
                let len = file.len()?;
                Ok((file, len))
            };
            let (file, len) = open().map_err(DiskError::new("open", &path))?;

            let mut end = base;
            let mut scan = HeaderScan::new(&*file, 0, len);
            while let Some((_, header)) = scan.next().map_err(|error| error.at(&path))? {
                end = header.next_offset();
            }
            let (first, last) = replaced.unwrap_or((base, end));
            // The old segment with this base offset is removed even if the new one is empty.
            replaced = Some((first.min(base), last.max(end).max(base + 1)));
        }

        if let Some((first, end)) = replaced {
            // Old segments after the last batch of the new one may have left only indexes, which would look like a loss.
            let logs: BTreeSet<Offset> =
                listing.iter().filter_map(|entry| parse_offset(entry.name.strip_suffix(LOG)?)).collect();
            let is_replaced = |base: Offset| base >= first && (base < end || !logs.contains(&base));
            for entry in listing.iter().filter(|entry| !swaps.contains(&entry.name)) {
                let is_segment_file =
                    [LOG, INDEX, TIME_INDEX, TRANSACTION_INDEX].iter().any(|suffix| entry.name.ends_with(suffix));
                if is_segment_file && base_offset_of(&entry.name).is_some_and(is_replaced) {
                    self.remove_for(&entry.name, Reason::Compaction)?;
                }
            }
        }

        // A power cut must not bring old segments back beside the new one.
        self.sync_dir()?;
        let mut swaps: Vec<&String> = swaps.iter().collect();
        swaps.sort_by_key(|name| (base_offset_of(name), !name.contains(LOG)));
        for name in swaps {
            let from = self.open.dir.join(name);
            let to = self.open.dir.join(name.strip_suffix(SWAP).unwrap_or(name));
            self.names_changed = true;
            self.location.disk().rename(&from, &to).map_err(DiskError::new("rename", &from))?;
            // Sync each rename: the next startup would remove an index that has its final name before its .log does.
            self.sync_dir()?;
        }
        Ok(())
    }
}

fn base_offset_of(name: &str) -> Option<Offset> {
    name.split('.').next().and_then(parse_offset)
}
