//! `compat sweep`, which `cargo xtask bench --sweep` starts: the cost of a unit of work at 1, 10 and 100 times a size.
//!
//! `directions` is the table of what grows. `records` and `coordinators` make the loads, `meter` runs and measures one, and
//! `row` prints the result. `help.txt` describes the directions.
//!
//! * **Load.** One thread sends raw requests as fast as the broker answers, but large requests write at most 200 MB/s.
//!   A response with an error code fails the direction. Only a request to a coordinator that is not ready is sent
//!   again, and it counts once.
//! * **CPU time** is that of all nodes during one second, without the JVM's compiler threads. Brokers and client share
//!   two cores. One second is noisy, so measure a surprising cell again with `--only`.
//! * **Warm-up.** One Kafka serves all directions with the same nodes. Before each cell, the load runs until the
//!   compilers use less than 5 % of a core, or until a time limit. † marks a cell in which they still used more than
//!   25 %. Kafka was then not fully warm, which favours Milena.
//! * **Ratio** is Milena's cost divided by Kafka's. **Growth** is the cost at the largest size divided by that at the
//!   smallest. A ratio above 0.5 and a growth above 2 are bold.
//! * **Memory** is the growth of anonymous memory from the start of the direction to the largest size, in all and
//!   divided by that size. The JSON has resident memory too, for each size. Milena starts anew for each direction.
//!   Kafka's figure says little, because the JVM reuses its heap of 1 GB.
//! * **Pause.** At the largest size, work arrives at a fixed rate: half of the highest that Milena reached at any of
//!   the three sizes. `SIGSTOP` stops the leader for two seconds. The backlog must then drain within 15 seconds. For
//!   cheap requests, the client limits the highest rate.

mod coordinators;
mod directions;
mod link;
mod meter;
mod records;
mod row;
mod site;

use std::{
    fs,
    time::{Duration, Instant},
};

use clap::Args;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use tokio::{runtime, task::LocalSet, time::timeout};

use super::{
    REFERENCE, machine,
    shell::{say, workspace},
    shown, unix_seconds,
};
use crate::{Outcome, cluster::Tools, print_line};
use directions::Direction;
use meter::Load;
use row::{Row, Series};
use site::{Product, Site};

/// Only a broker that hangs needs longer to create the topics, groups and connections of a load.
const SETUP_PATIENCE: Duration = Duration::from_mins(3);

/// What to measure.
#[derive(Args)]
#[command(after_help = include_str!("help.txt"))]
pub(crate) struct Options {
    /// Run only these directions (`producers,search/zstd`). `search` selects all that begin with `search/`.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Measure only Milena.
    #[arg(long)]
    milena_only: bool,
    /// Multiply all sizes by this factor.
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// Run each load briefly at a tenth of its size, to check that the sweep works. The figures mean nothing.
    #[arg(long)]
    quick: bool,
    /// Only checks these options.
    #[arg(long, hide = true)]
    check: bool,
}

impl Options {
    fn sizes(&self, direction: &Direction) -> [usize; 3] {
        let smallest = direction.size as f64 * self.scale * if self.quick { 0.1 } else { 1.0 };
        [1.0, 10.0, 100.0].map(|factor| (smallest * factor).round().max(1.0) as usize)
    }

    fn seconds(&self, seconds: f64) -> Duration {
        Duration::from_secs_f64(if self.quick { seconds / 8.0 } else { seconds })
    }
}

/// Prints the table and writes `target/bench/sweep-<time>.json`. Returns true if every load ran and every backlog drained.
pub(crate) fn run(options: &Options, tools: &Tools) -> Outcome<bool> {
    let directions = directions::named(&options.only)?;
    if !options.scale.is_normal() || options.scale < 0.0 {
        return Err("--scale must be a positive number".into());
    }
    if options.check {
        return Ok(true);
    }

    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, sweep(options, tools, &directions))
}

async fn sweep(options: &Options, tools: &Tools, directions: &[Direction]) -> Outcome<bool> {
    let (started, dir) = (Instant::now(), workspace().join("target/bench"));
    fs::create_dir_all(&dir)?;
    let file = dir.join(format!("sweep-{}.json", unix_seconds()?));
    let start = |product, direction: &Direction| Site::start(product, direction.shape, tools, &dir, options.quick);
    let java = (!options.milena_only).then_some("java".as_ref());
    let mut conditions = machine::conditions(&dir, &tools.milena, java);
    conditions.insert("kafka".to_owned(), json!(java.map(|_| REFERENCE.version())));
    conditions.insert("quick".to_owned(), json!(options.quick));
    machine::warn_if_busy();
    print_line(row::HEADER);

    let (mut rows, mut warm_kafka) = (Vec::new(), None::<Site>);
    for direction in directions {
        warm_kafka.take_if(|site| site.shape != direction.shape);
        // A new process has no free memory from earlier loads, which would hide its growth.
        let (milena, _) = measure(options, direction, start(Product::Milena, direction)).await;
        let mut kafka = Series::default();
        if !options.milena_only {
            let site = warm_kafka.take().map_or_else(|| start(Product::Kafka, direction), Ok);
            (kafka, warm_kafka) = Box::pin(measure(options, direction, site)).await;
        }

        let row = Row::new(direction, options.sizes(direction), milena, kafka);
        print_line(&row.markdown());
        rows.push(row);
        fs::write(&file, serde_json::to_string_pretty(&json!({ "conditions": conditions, "rows": rows }))?)?;
    }

    print_line("");
    let failures: Vec<_> = rows.iter().flat_map(Row::failures).collect();
    for failure in &failures {
        say(&format!("failed: {failure}"));
    }
    say(&format!("took {} s; {}", started.elapsed().as_secs(), shown(&file)));
    Ok(failures.is_empty())
}

/// Measures one broker in one direction. Returns the site, too, unless a failure has left it in an unknown state.
async fn measure(options: &Options, direction: &Direction, site: Outcome<Site>) -> (Series, Option<Site>) {
    let mut series = Series::default();
    let outcome = async {
        let mut site = site?;
        let measured = measure_sizes(options, direction, &mut site, &mut series).await;
        measured.map_err(|error| format!("{error} (log: {})", site.keep_log()))?;
        Outcome::Ok(site)
    };
    let outcome = outcome.await;
    series.failure = outcome.as_ref().err().map(ToString::to_string);
    (series, outcome.ok())
}

async fn measure_sizes(options: &Options, direction: &Direction, site: &mut Site, series: &mut Series) -> Outcome {
    let memory_before = site.memory()?;
    for (index, size) in options.sizes(direction).into_iter().enumerate() {
        let mut load = Load::default();
        let setup = Box::pin(direction.work.set_up(site, size, &mut load));
        timeout(SETUP_PATIENCE, setup).await.map_err(|_| format!("the setup of size {size} does not end"))??;

        load.run(async |meter| {
            let warm_until = Instant::now() + options.seconds(site.warm_up_seconds_max(index));
            let slice = options.seconds(if site.product == Product::Kafka { 0.6 } else { 0.2 });
            while meter.window(site, slice).await?.is_compiling() && Instant::now() < warm_until {}

            meter.prime_memory(site)?;
            let window = meter.window(site, options.seconds(1.0)).await?;
            series.add(&window, site.memory()?.since(memory_before));
            if site.product == Product::Milena && index == 2 {
                let rate = series.highest_rate() / 2.0;
                series.drain_seconds = Some(meter.pause(site, rate, options.seconds(2.0)).await?);
            }
            Ok(())
        })
        .await?;
        site.clean_up().await?;
    }
    Ok(())
}
