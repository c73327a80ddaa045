//! The machine under the benchmark: what it is, how fast it is just now, and its memory made ready.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::Write as _,
    path::Path,
    process::{Command, Stdio},
    time::Instant,
};

use serde::Serialize;
use serde_json::{Map, Value, json};

use super::{measure, pinned};
use crate::{
    Outcome,
    bench::shell::{output_of, say, workspace},
};

/// How fast the broker's core is right now. A neighbour on the host, or a build on this machine, shows here.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Calibration {
    /// CPU seconds to append a gigabyte to a file through the page cache.
    pub(crate) append_seconds_per_gigabyte: f64,
    /// Wall-clock seconds of a fixed loop.
    pub(crate) loop_seconds: f64,
}

impl Calibration {
    /// Appends `megabytes` to a file in `dir` and runs the loop, on the broker's core.
    pub(crate) fn run(dir: &Path, megabytes: u64) -> Outcome<Self> {
        let file = dir.join("calibration");
        let mut append = pinned::command(pinned::BROKER_CORE, Path::new("dd"));
        append.args(["if=/dev/zero", "bs=131072", &format!("count={}", megabytes * 1_000_000 / 131_072)]);
        append.arg(format!("of={}", file.display())).stderr(Stdio::null());
        let before = measure::cpu_of_ended_children()?;
        let appended = append.status()?.success();
        let append_cpu = measure::cpu_of_ended_children()?.saturating_sub(before);
        fs::remove_file(&file)?;
        let mut count = pinned::command(pinned::BROKER_CORE, Path::new("sh"));
        count.args(["-c", "i=0; while [ $i -lt 200000 ]; do i=$((i+1)); done"]);
        let started = Instant::now();
        if !(appended && count.status()?.success()) {
            return Err("the calibration failed".into());
        }
        Ok(Self {
            append_seconds_per_gigabyte: append_cpu.as_secs_f64() / (megabytes as f64 / 1e3),
            loop_seconds: started.elapsed().as_secs_f64(),
        })
    }

    /// Whether the machine was more than 1.5 times slower than in the median of `all`.
    pub(crate) fn is_disturbed(self, all: &[Self]) -> bool {
        let exceeds = |figure: fn(&Self) -> f64| {
            let much_faster = all.iter().filter(|other| figure(&self) > 1.5 * figure(other));
            much_faster.count() * 2 >= all.len()
        };
        exceeds(|it| it.append_seconds_per_gigabyte) || exceeds(|it| it.loop_seconds)
    }
}

/// Makes `bytes` of memory ready to be used: fills and frees as much page cache.
///
/// A virtual machine gives memory that lies free back to its host, and pays one to two CPU seconds per gigabyte to touch
/// it again: more than a broker spends on the data. What was freed last is used first, so the run that follows at
/// once gets memory that the machine has.
pub(crate) fn prime_memory(dir: &Path, bytes: u64) -> Outcome {
    let file = dir.join("prime");
    let mut dd = Command::new("dd");
    dd.args(["if=/dev/zero", "bs=1M", &format!("count={}", bytes >> 20)]).arg(format!("of={}", file.display()));
    let filled = dd.stderr(Stdio::null()).status()?.success();
    fs::remove_file(&file)?;
    if filled { Ok(()) } else { Err("memory cannot be primed: is the disk full?".into()) }
}

/// Reads the segments below `dir` into the page cache. Some virtual machines evict pages although memory is free.
pub(crate) fn fill_page_cache(dir: &Path) -> Outcome {
    let mut find = Command::new("find");
    find.arg(dir).args(["-name", "*.log", "-exec", "cat", "{}", "+"]).stdout(Stdio::null());
    // The second pass marks the pages as in use. A segment may be deleted meanwhile, so the exit code does not count.
    (0..2).try_for_each(|_| find.status().map(drop))?;
    Ok(())
}

/// Drops the segments below `dirs` from the page cache. With these operands `dd` calls `posix_fadvise`, which needs clean pages.
pub(crate) fn evict(dirs: &[impl AsRef<OsStr>]) -> Outcome {
    let mut find = Command::new("find");
    find.args(dirs).args(["-name", "*.log", "-exec", "sh", "-ec"]);
    find.args([r#"sync "$@"; for file; do dd "if=$file" iflag=nocache count=0 status=none; done"#, "sh", "{}", "+"]);
    if find.status()?.success() { Ok(()) } else { Err("cannot evict the segments".into()) }
}

/// Writes back what lies dirty in memory, so that one run does not pay for another's.
pub(crate) fn write_back(dir: &Path) -> Outcome {
    if Command::new("sync").arg("--file-system").arg(dir).status()?.success() {
        return Ok(());
    }
    Err("sync failed".into())
}

/// The median time to append a kilobyte and sync it, on an otherwise idle disk.
pub(super) fn bare_sync_ms(dir: &Path) -> Outcome<f64> {
    write_back(dir)?;
    let mut file = File::create(dir.join("bare"))?;
    let mut times_ms = Vec::new();
    for _ in 0..1000 {
        let started = Instant::now();
        file.write_all(&[1; 1000])?;
        file.sync_data()?;
        times_ms.push(started.elapsed().as_secs_f64() * 1e3);
    }
    times_ms.sort_by(f64::total_cmp);
    Ok(times_ms[times_ms.len() / 2])
}

/// What a reader must know beside the figures.
pub(crate) fn conditions(dir: &Path, milena: &Path, java: Option<&Path>) -> Map<String, Value> {
    let first_line = |path: &str| fs::read_to_string(path).unwrap_or_default().lines().next().unwrap_or("").to_owned();
    let in_file = |path: &str, key: &str| {
        let text = fs::read_to_string(path).unwrap_or_default();
        let value =
            text.lines().find_map(|line| line.strip_prefix(key)?.split_once(':').map(|(_, v)| v.trim().to_owned()));
        value.unwrap_or_default()
    };
    let run =
        |program: &str, arguments: &[&str]| output_of(Command::new(program).args(arguments).current_dir(workspace()));
    let java_version = java.and_then(|java| output_of(Command::new(java).arg("--version")));
    let mut conditions = Map::new();
    let mut add = |key: &str, value: Value| conditions.insert(key.to_owned(), value);
    add("date", json!(run("date", &["-u", "+%Y-%m-%d %H:%M UTC"])));
    let version = output_of(Command::new(milena).arg("--version")).unwrap_or_default();
    let commit = version.split_once("commit ").map(|(_, commit)| commit.to_owned());
    add("commit", json!(commit.or_else(|| run("git", &["rev-parse", "--short", "HEAD"]))));
    add("processor", json!(in_file("/proc/cpuinfo", "model name")));
    add("cores", json!(fs::read_to_string("/proc/cpuinfo").unwrap_or_default().matches("processor\t").count()));
    add("memory", json!(in_file("/proc/meminfo", "MemTotal")));
    add("kernel", json!(first_line("/proc/sys/kernel/osrelease")));
    add("file_system", json!(file_system(dir)));
    add("load_average", json!(first_line("/proc/loadavg")));
    add("java", json!(java_version.and_then(|version| version.lines().next().map(str::to_owned))));
    add("open_files_max", json!(run("sh", &["-c", "ulimit -Hn"])));
    add("max_map_count", json!(first_line("/proc/sys/vm/max_map_count")));
    add("somaxconn", json!(first_line("/proc/sys/net/core/somaxconn")));
    add("tcp_wmem", json!(first_line("/proc/sys/net/ipv4/tcp_wmem")));
    conditions
}

/// The type of the file system that holds `dir`. For ext4 it also says whether there is a journal, which makes syncs dearer.
fn file_system(dir: &Path) -> Option<String> {
    let mount = output_of(Command::new("findmnt").args(["-n", "-o", "FSTYPE,MAJ:MIN", "-T"]).arg(dir))?;
    let (kind, number) = mount.lines().last()?.split_once(' ')?;
    if kind != "ext4" {
        return Some(kind.to_owned());
    }

    let device = fs::canonicalize(format!("/sys/dev/block/{}", number.trim())).ok()?;
    let journal_task =
        fs::read_to_string(Path::new("/sys/fs/ext4").join(device.file_name()?).join("journal_task")).ok()?;
    Some(if journal_task.trim() == "<none>" { "ext4 without a journal" } else { "ext4 with a journal" }.to_owned())
}

/// Says how loaded the machine is, once, where its figures would be noise.
pub(crate) fn warn_if_busy() {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let one_minute: f64 = load.split(' ').next().and_then(|load| load.parse().ok()).unwrap_or(0.0);
    if one_minute > 0.5 {
        say(&format!("the load average is {one_minute}: other programs are running, so do not publish the figures"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_round_is_disturbed_and_a_fast_one_drops_no_other() {
        let all = [(0.5, 1.0), (1.0, 1.0), (1.0, 1.6), (1.4, 1.0), (1.6, 1.0)].map(
            |(append_seconds_per_gigabyte, loop_seconds)| Calibration { append_seconds_per_gigabyte, loop_seconds },
        );
        assert_eq!(all.map(|it| it.is_disturbed(&all)), [false, false, true, false, true]);
    }
}
