//! What a node takes of its machine, and by how much that may differ between two quiet moments.

use std::{fmt, fs, path::Path};

use crate::{
    Outcome,
    testbed::{network::NodeId, nodes::Nodes},
};

/// The name and the margin of each measure.
pub(super) const MEASURES: [(&str, u64); 4] =
    [("KiB of memory", 12 * 1024), ("descriptors", 24), ("sockets", 16), ("KiB on disk", 2 * 1024)];

/// The metadata log grows until a whole segment of 16 MiB can go, so it has a bound instead of a margin.
const METADATA_BYTES_MAX: u64 = 36 << 20;

/// In the order of [`MEASURES`].
pub(super) struct Usage(pub(super) [u64; 4]);

impl Usage {
    pub(super) fn of(nodes: &Nodes<'_>, id: NodeId) -> Outcome<Self> {
        let pid = nodes.node(id).pid()?;
        // Without the pages of the binary, which the kernel may drop.
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        let memory = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next());
        let memory = memory.ok_or("no RssAnon")?.parse()?;

        let open = fs::read_dir(format!("/proc/{pid}/fd"))?.flatten();
        let open: Vec<_> = open.filter_map(|entry| fs::read_link(entry.path()).ok()).collect();
        let sockets = open.iter().filter(|target| target.to_string_lossy().starts_with("socket:")).count();

        let metadata = bytes_in(&nodes.data_dir(id).join("milena-metadata"));
        if metadata > METADATA_BYTES_MAX {
            return Err(format!("{metadata} bytes of metadata on disk").into());
        }
        let disk = bytes_in(&nodes.data_dir(id)).saturating_sub(metadata) / 1024;
        Ok(Self([memory, (open.len() - sockets) as u64, sockets as u64, disk]))
    }

    pub(super) fn is_within_margin_of(&self, before: &Self) -> Outcome {
        let mut pairs = self.0.iter().zip(before.0).zip(MEASURES);
        match pairs.find(|((now, before), (_, margin))| **now > before + margin) {
            Some(((now, before), (name, _))) => Err(format!("{now} {name}, and {before} before").into()),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<_> = self.0.iter().zip(MEASURES).map(|(used, (name, _))| format!("{used} {name}")).collect();
        f.write_str(&parts.join(", "))
    }
}

/// Files may go meanwhile.
fn bytes_in(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let bytes_of = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => bytes_in(&entry.path()),
        found => found.map_or(0, |found| found.len()),
    };
    entries.map(bytes_of).sum()
}
