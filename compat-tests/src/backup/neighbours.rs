//! An application, a mirror or a second restore changes the cluster that a command works on.

use std::{
    fs::File,
    io::{self, Read as _},
    process::Command,
};

use super::{
    command::{self, Backup},
    histories::start_with_orders,
    proxy::{Request, is_upload},
    records::GROUP,
};
use crate::{
    Outcome,
    mirroring::{
        groups,
        pair::Pair,
        program::Running,
        topics::{self, ORDERS, PAYMENTS, Payer},
    },
    zookeeper::setup::require,
};

/// A topic is created while the backup fetches. The point has the later group offset, so it must also have that topic.
pub(super) fn created_topic(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    start_with_orders(pair)?;
    let (source, target) = (&pair.source, &pair.target);
    topics::append_large(source, ORDERS, 400)?;

    let mut running = backup.launch_held(&command::run(source), |line| is_upload(line, "/chunks/"))?;
    let upload = running.expect_request()?;
    topics::create(source, PAYMENTS, 1, &[])?;
    pay(pair)?;
    groups::commit(source, GROUP, ORDERS, 7)?;
    upload.pass();
    running.finish(Request::pass)?.succeeds()?;

    backup.succeeds(&command::restore(target))?;
    groups::require_offset(target, GROUP, 7)?;
    topics::require_payments(target, &["paid"])
}

/// A hold does not stop a mirror from copying markers, so only the points after the cut-over are atomic.
pub(super) fn mirrored_topic(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    pair.boot()?;
    topics::create(&pair.source, PAYMENTS, 1, &[])?;
    pay(pair)?;
    pair.follow()?;
    pair.until_equal(PAYMENTS)?;

    require(!backup.save(&pair.target)?.atomic, "no atomic point while the mirror writes")?;
    pair.cut_over()?;
    require(backup.save(&pair.target)?.atomic, "an atomic point after the cut-over")
}

/// A restore is paused after its plan, and another one finishes. The first must not rewind the group.
pub(super) fn paused_restore(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    start_with_orders(pair)?;
    let (source, target) = (&pair.source, &pair.target);
    groups::commit(source, GROUP, ORDERS, 7)?;
    // With these topics, the printed plan is larger than a pipe's buffer.
    let long_names: Vec<_> = (0..300).map(|number| format!("{number:z>240}")).collect();
    topics::create_all(source, &long_names, 1, &[])?;
    backup.save(source)?;

    let pipe = pair.dir().join("plan");
    Running::start(Command::new("mkfifo").arg(&pipe))?.succeeds()?;
    let restore = backup.command(&command::restore(target), str::to_owned)?;
    let mut redirected = Command::new("sh");
    redirected.args(["-c", "exec \"$@\" >\"$0\""]).arg(&pipe).arg(restore.get_program()).args(restore.get_args());
    let paused = Running::start(&mut redirected)?;
    let mut plan = File::open(&pipe)?;
    plan.read_exact(&mut [0])?;

    backup.succeeds(&format!("{} --topics {ORDERS}", command::restore(target)))?;
    groups::commit(target, GROUP, ORDERS, 10)?;
    io::copy(&mut plan, &mut io::sink())?;
    paused.refuses("Another process has restored orders")?;
    groups::require_offset(target, GROUP, 10)
}

fn pay(pair: &Pair) -> Outcome {
    let payer = Payer::start(&pair.source, "none")?;
    payer.begin("paid")?;
    payer.commit()
}
