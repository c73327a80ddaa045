//! The life of a standby: a disaster, a forced stop, work on the copy, the way back, and a second switch.
//!
//! The operator does only what the messages say. Every acknowledged record must then be in the primary or in an export, no deleted
//! key may return, and the group may skip no record.

mod application;
mod operator;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use self::application::{Application, PAYMENTS, QUEUE, TABLE};
use self::operator::Operator;
use super::commands::ASK_AGAIN;
use super::observer::bounds;
use super::pair::{Pair, other};
use super::{break_both, break_one};
use crate::host::{SOURCE, at, within};
use crate::simulation::Clients;
use crate::world::Kind;
use crate::{faults, process};

/// The steps of the application between two events.
const STEPS: usize = 12;
/// A tombstone is gone so much later than its `delete.retention.ms`: a segment rolls, and the cleaner passes twice.
const CLEANING: Duration = Duration::from_secs(10);

pub(super) async fn live(pair: Arc<Pair>) {
    pair.until_whole().await;
    let (mut primary, mut operator) = (SOURCE, Operator::new(&pair));
    let mut application = at(primary, Application::install(&pair)).await;
    Box::pin(follow(&pair, other(primary), &mut application, &mut operator)).await;
    for is_disaster in [true, rand::random()] {
        if is_disaster {
            Box::pin(disaster(&pair, primary, &mut application, &mut operator)).await;
        } else {
            Box::pin(drill(&pair, primary, &mut application, &mut operator)).await;
        }
        primary = other(primary);
        Box::pin(follow(&pair, other(primary), &mut application, &mut operator)).await;
    }
}

/// The standby mirrors the primary while faults hit both. When it has caught up, the records and keys are checked.
async fn follow(pair: &Arc<Pair>, standby: i32, application: &mut Application, operator: &mut Operator) {
    let (primary, mut troubles) = (other(standby), break_both(pair, pair.patience() / 2));
    let tending = async {
        operator.start(standby).await;
        while !pair.source.trouble_left().is_zero() {
            operator.mend(standby).await;
        }
    };
    tokio::join!(tending, at(primary, application.work(STEPS)));
    troubles.finish().await;
    pair.until_whole().await;
    operator.catch_up(standby).await;

    pair.begin("the checks of the standby");
    application.check_records(primary, &operator.export()).await;
    application.check_keys(primary).await;
}

/// The link breaks while a transaction is open. The primary goes on for a moment, and is then lost for a while.
async fn disaster(pair: &Arc<Pair>, primary: i32, application: &mut Application, operator: &mut Operator) {
    let (standby, old) = (other(primary), pair.cluster(primary));
    pair.begin("the last moments of the primary");
    let open = at(primary, application.begin_payment()).await;
    at(primary, application.consume()).await;
    for topic in [PAYMENTS, QUEUE] {
        while bounds(pair.cluster(standby), topic, 0).is_none_or(|ours| bounds(old, topic, 0) != Some(ours)) {
            sleep(ASK_AGAIN).await;
        }
    }

    let link = pair.sever();
    at(primary, application.end_payment(open, true)).await;
    at(primary, application.order_everywhere()).await;
    if rand::random_ratio(1, 3) {
        at(primary, application.work(STEPS)).await;
    }
    let down: Vec<_> = within(primary, || (1..=old.world.nodes).map(|id| faults::begin(old, Kind::Kill, id)).collect());

    let mut troubles = Clients::default();
    break_one(&mut troubles, standby, pair.cluster(standby), pair.patience() / 4);
    operator.force(standby).await;
    troubles.finish().await;
    application.move_to(standby).await;

    pair.begin("the application works on the copy");
    at(standby, application.work(STEPS)).await;
    if rand::random_ratio(2, 3) {
        at(standby, application.delete_oldest_key()).await;
        // The writes take long on a slow network, so the clock decides, and not their number.
        let end = process::now() + pair.patience() / 4 + CLEANING;
        while process::now() < end {
            at(standby, application.touch(TABLE)).await;
            sleep(Duration::from_secs(1)).await;
        }
    }
    drop((down, link));
    pair.until_whole().await;
}

/// The planned cut-over.
async fn drill(pair: &Arc<Pair>, primary: i32, application: &mut Application, operator: &mut Operator) {
    let mut troubles = break_both(pair, pair.patience() / 2);
    operator.stop(other(primary)).await;
    troubles.finish().await;
    pair.until_whole().await;
    application.move_to(other(primary)).await;
    at(other(primary), application.work(STEPS)).await;
}
