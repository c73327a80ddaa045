//! A disk or the store damages what it has, just before another fault. The cluster must heal without a command.

use std::{
    fmt, fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use milena_protocol::record_batch::{BATCH_HEADER_BYTES, batches};
use rand::{Rng, rngs::SmallRng, seq::IndexedRandom as _};

use crate::{
    Outcome,
    cluster::Tools,
    testbed::{
        large,
        network::NodeId,
        nodes::{Nodes, until},
    },
};

/// Parts of the ERROR lines that damage may cause.
/// The last one appears if a broker keeps a reassigned log because a remaining replica has the planted hole.
pub(super) const ERRORS: &[&str] = &[
    " is corrupt",
    "A scrub (check of the stored data) found corruption",
    "has corrupt or missing data that cannot be repaired",
    "The old log of large-plain-0 may have the last copy",
];
const BLOCK_BYTES: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    FlippedBit,
    ZeroedBlock,
    RemovedSegment,
    /// A replica that lacks a batch, and has sound files.
    Hole,
    RemovedObjects,
}

/// What was done to one file.
pub(super) struct Damage {
    kind: Kind,
    path: PathBuf,
    sound: Vec<u8>,
    /// `None` if the file is removed.
    damaged: Option<Vec<u8>>,
}

impl Damage {
    /// Damages one replica, or the store. The `turn` chooses how; `topics` are those of the clients.
    pub(super) fn strike(nodes: &mut Nodes<'_>, topics: &[&str], turn: usize, random: &mut SmallRng) -> Outcome<Self> {
        let mut kinds = vec![Kind::FlippedBit, Kind::ZeroedBlock, Kind::RemovedSegment, Kind::Hole];
        kinds.extend(nodes.store().exists().then_some(Kind::RemovedObjects));
        let kind = kinds[turn % kinds.len()];
        // A consumer would skip a hole, and a compacted log has no evidence of one.
        let topics = match kind {
            Kind::FlippedBit | Kind::ZeroedBlock => [topics, &large::TOPICS].concat(),
            Kind::RemovedSegment | Kind::Hole => vec![large::PLAIN],
            Kind::RemovedObjects => return until("objects are uploaded", || remove_objects(nodes)),
        };

        let (id, path, sound) = until("a replica has closed segments", || choose_segment(nodes, &topics, random))?;
        let sizes: Vec<usize> = batches(&sound).map_while(Result::ok).map(|batch| batch.bytes().len()).collect();
        let chosen = random.random_range(0..sizes.len());
        let (start, mut bytes) = (sizes[..chosen].iter().sum::<usize>(), sound.clone());
        match kind {
            // No checksum covers the offset and the leader epoch, so a single bit there may be only a difference.
            Kind::FlippedBit => {
                bytes[start + random.random_range(BATCH_HEADER_BYTES / 2..sizes[chosen])] ^=
                    1 << random.random_range(0..8);
            }
            Kind::ZeroedBlock => bytes.iter_mut().skip(start).take(BLOCK_BYTES).for_each(|byte| *byte = 0),
            Kind::Hole => _ = bytes.drain(start..start + sizes[chosen]),
            Kind::RemovedSegment | Kind::RemovedObjects => {
                fs::remove_file(&path)?;
                return Ok(Self { kind, path, sound, damaged: None });
            }
        }

        if kind == Kind::Hole {
            nodes.stop(id)?;
            fs::write(&path, &bytes)?;
            fs::remove_file(path.with_extension("index"))?;
            nodes.start_together(&[id])?;
        } else if let Ok(file) = fs::File::options().write(true).open(&path) {
            // Retention or the cleaner may have been faster.
            if fs::read(&path).is_ok_and(|found| found == sound) {
                file.write_all_at(&bytes, 0)?;
            }
        }
        Ok(Self { kind, path, sound, damaged: Some(bytes) })
    }

    /// Whether the replica has the file's bytes again. After a restart, those of a removed segment may return in other files.
    fn is_back(&self) -> bool {
        if self.kind != Kind::RemovedSegment {
            return fs::read(&self.path).is_ok_and(|found| found == self.sound);
        }
        let files = self.path.parent().and_then(|dir| fs::read_dir(dir).ok()).into_iter().flatten().flatten();
        let mut segments: Vec<_> =
            files.map(|file| file.path()).filter(|path| path.extension() == self.path.extension()).collect();
        segments.sort();
        let log = segments.iter().filter_map(|path| fs::read(path).ok()).collect::<Vec<_>>().concat();
        log.windows(self.sound.len()).any(|found| found == self.sound)
    }

    /// Waits for the repair. Then `milena verify` must find every partition equal.
    pub(super) fn until_healed(&self, nodes: &Nodes<'_>, tools: &Tools) -> Outcome {
        until("the damage heals", || {
            // Other topics have retention or compaction.
            let is_kept = !matches!(self.kind, Kind::FlippedBit | Kind::ZeroedBlock);
            let is_healed = if is_kept { self.is_back() } else { fs::read(&self.path).ok() != self.damaged };
            if is_healed { Ok(()) } else { Err(self.path.display().to_string().into()) }
        })?;
        until("all partitions are equal", || {
            let ran =
                Command::new(&tools.milena).args(["verify", "--bootstrap-server", &nodes.bootstrap()]).output()?;
            let said = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
            if ran.status.success() { Ok(()) } else { Err(said.into()) }
        })
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partition = self.path.parent().and_then(Path::file_name).unwrap_or_default().display();
        match self.kind {
            Kind::FlippedBit => write!(f, "a flipped bit in {partition}"),
            Kind::ZeroedBlock => write!(f, "a zeroed block in {partition}"),
            Kind::RemovedSegment => write!(f, "a removed segment in {partition}"),
            Kind::Hole => write!(f, "a hole in {partition}"),
            Kind::RemovedObjects => write!(f, "removed objects"),
        }
    }
}

fn files_in(dir: &Path) -> Outcome<Vec<PathBuf>> {
    let mut files = fs::read_dir(dir)?.map(|entry| entry.map(|entry| entry.path())).collect::<Result<Vec<_>, _>>()?;
    files.sort();
    Ok(files)
}

fn log_of(nodes: &Nodes<'_>, id: NodeId, name: &str) -> Outcome<PathBuf> {
    let mut dirs = nodes.log_dirs(id).into_iter().map(|dir| dir.join(name));
    Ok(dirs.find(|dir| dir.exists()).ok_or_else(|| format!("node {id} has no log of {name}"))?)
}

/// A segment of an in-sync replica, whose records another one has. The loss of the first one would look like retention.
fn choose_segment(nodes: &Nodes<'_>, topics: &[&str], random: &mut SmallRng) -> Outcome<(NodeId, PathBuf, Vec<u8>)> {
    let topic = topics.choose(random).ok_or("no topic")?;
    let partitions = nodes.partitions(1, topic)?;
    let partition = partitions.choose(random).filter(|it| it.isr_nodes.len() > 1).ok_or("no second replica")?;
    let id = partition.isr_nodes.choose(random).ok_or("no replica")?.0.try_into()?;

    let mut segments = files_in(&log_of(nodes, id, &format!("{topic}-{}", partition.partition_index))?)?;
    segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    let closed = segments.get(1..segments.len().saturating_sub(2)).unwrap_or_default();
    let path = closed.choose(random).ok_or_else(|| format!("{topic} has too few segments"))?;
    let bytes = fs::read(path)?;
    if bytes.is_empty() { Err("the segment is empty".into()) } else { Ok((id, path.clone(), bytes)) }
}

/// Removes the first objects of the partition that keeps its local copies.
fn remove_objects(nodes: &Nodes<'_>) -> Outcome<Damage> {
    let leader = nodes.partitions(1, large::PLAIN)?.first().ok_or("no partition")?.leader_id.0.try_into()?;
    let metadata =
        fs::read_to_string(log_of(nodes, leader, &format!("{}-0", large::PLAIN))?.join("partition.metadata"))?;
    let topic_id = metadata.split_whitespace().last().ok_or("no topic id")?;
    let mut folders = files_in(&nodes.store())?.into_iter().map(|cluster| cluster.join(topic_id).join("0/segments"));
    let objects = files_in(&folders.find(|folder| folder.exists()).ok_or("no folder")?)?;

    // A later segment is uploaded only after the first one is committed.
    let [chunk, index, _, _, ..] = &objects[..] else { return Err(format!("only {objects:?}").into()) };
    let sound = fs::read(chunk)?;
    fs::remove_file(chunk).and_then(|()| fs::remove_file(index))?;
    Ok(Damage { kind: Kind::RemovedObjects, path: chunk.clone(), sound, damaged: None })
}
