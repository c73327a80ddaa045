//! Mirrors that an earlier build has started go on after its nodes are replaced one by one.

use std::{mem, path::Path};

use super::{
    groups,
    pair::Pair,
    topics::{self, ORDERS},
};
use crate::{Outcome, moving::site::Side};

const TABLE: &str = "table";

pub(super) fn rolling(pair: &mut Pair, earlier: &Path) -> Outcome {
    let newest = mem::replace(&mut pair.target.tools.milena, earlier.to_owned());
    earlier.clone_into(&mut pair.source.tools.milena);
    pair.boot_with_orders()?;
    topics::create_table(&pair.source, TABLE, "86400000")?;
    groups::commit(&pair.source, "billing", ORDERS, 4)?;

    pair.target.tools.milena.clone_from(&newest);
    for id in pair.target.all() {
        pair.target.stop(&[id])?;
        topics::append(&pair.source, ORDERS, 0, 10)?;
        (0..3).try_for_each(|_| {
            topics::append_batch(&pair.source, TABLE, 0, &topics::orders(2).keyed("key")).map(drop)
        })?;
        pair.target.start(Side::Milena, &[id])?;
        pair.until_equal(ORDERS)?;
        pair.until_caught_up(TABLE)?;
    }
    groups::until_copied(pair, "billing")?;
    pair.run("--verify")?;
    pair.cut_over()?;
    topics::append(&pair.target, ORDERS, 0, 5)?;

    // The earlier build follows back, with its own command.
    mem::swap(&mut pair.source, &mut pair.target);
    pair.follow()?;
    pair.until_equal(ORDERS)
}
