//! Compares the batches of all replicas in the brokers' log dirs.

use std::{collections::BTreeMap, fs, path::Path};

use crate::{
    Outcome,
    moving::site::Site,
    zookeeper::setup::{require, until},
};

/// The checksum of each batch's bytes, by its base offset.
type Batches = BTreeMap<i64, u32>;

/// Waits until each partition has the same batches on all brokers, from the last log start on.
pub(super) fn until_equal(site: &Site) -> Outcome {
    until(|| {
        let mut logs = BTreeMap::<String, Vec<Batches>>::new();
        let brokers = site.with_role("broker");
        for id in &brokers {
            for entry in fs::read_dir(site.node(*id).data_dir())? {
                let (name, path) = entry.map(|it| (it.file_name().to_string_lossy().into_owned(), it.path()))?;
                let is_partition = name.rsplit('-').next().is_some_and(|index| index.parse::<u32>().is_ok());
                if is_partition && !name.starts_with("__cluster_metadata") {
                    logs.entry(name).or_default().push(read(&path)?);
                }
            }
        }

        require(logs.values().flatten().any(|log| !log.is_empty()), "records to compare")?;
        logs.iter().try_for_each(|(name, logs)| {
            require(logs.len() == brokers.len() && are_equal(logs), &format!("equal replicas of {name}: {logs:?}"))
        })
    })
}

fn are_equal(logs: &[Batches]) -> bool {
    let start = logs.iter().filter_map(|log| log.keys().next()).max().copied().unwrap_or(0);
    logs.iter().all(|log| log.range(start..).eq(logs[0].range(start..)))
}

fn read(dir: &Path) -> Outcome<Batches> {
    let mut batches = Batches::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let bytes = if path.extension().is_some_and(|it| it == "log") { fs::read(path)? } else { Vec::new() };
        let mut rest = &bytes[..];
        while let Some((base_offset, after)) = rest.split_first_chunk()
            && let Some((length, after)) = after.split_first_chunk()
            && let Some((batch, after)) = after.split_at_checked(u32::from_be_bytes(*length) as usize)
            && !batch.is_empty()
        {
            batches.insert(i64::from_be_bytes(*base_offset), crc32c::crc32c(batch));
            rest = after;
        }
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hole_another_batch_and_a_missing_end_are_noticed() {
        let passes =
            |other: &[(i64, u32)]| are_equal(&[[(0, 7), (1, 8), (2, 9)].into(), other.iter().copied().collect()]);
        assert!(passes(&[(1, 8), (2, 9)]));
        assert!(!passes(&[(0, 7), (2, 9)]) && !passes(&[(1, 5), (2, 9)]) && !passes(&[(1, 8)]) && !passes(&[]));
    }
}
