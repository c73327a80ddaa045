//! Shows running reassignments, and previews and starts a rebalance.

use std::rc::Rc;

use maud::{Markup, html};
use milena_rebalance::{KEEP_FREE_PERCENT, Plan, Progress, execute, plan_rebalance, running_moves};

use super::Outcome;
use crate::{
    form::Form,
    view::{
        self,
        text::{Lines, Text, bytes, count},
    },
    visit::{LOGGER, Rebalance, Visit},
};

/// Renders the state of the user's rebalance and all running reassignments.
pub(super) async fn moves(visit: &Visit<'_>) -> Markup {
    if !visit.wants_all() {
        return html! { .empty { span.loading {} } };
    }
    let moves = match visit.pool().read(running_moves).await {
        Ok(moves) => moves,
        Err(error) => return view::failure(&error),
    };

    let (shown, more) = view::first(&moves);
    let rows = html! {
        @for it in shown { tr {
            td.name { (Text(&it.partition.to_string())) }
            td { (ids(&it.removing)) }
            td { (ids(&it.adding)) }
            td { span.gauge {
                progress max=(it.bytes.max(1)) value=(it.bytes_copied) {}
                (bytes(it.bytes_copied as f64)) " of " (bytes(it.bytes as f64))
            } }
        } }
    };
    let none = view::empty("No replica is moving", "A rebalance spreads replicas and leaders evenly over the brokers.");
    html! {
        @match visit.account.rebalance.borrow().as_ref() {
            Some(Rebalance::Running { done, all }) => p.notice {
                "Rebalancing: " (count(*done)) " of " (count(*all)) " moves are done."
            },
            Some(Rebalance::Ended(Ok(notes))) => p.notice.good { "The rebalance has finished. " (Lines(notes)) },
            Some(Rebalance::Ended(Err(reason))) => p.notice.bad { "The rebalance has stopped: " (Lines(reason)) },
            None => {},
        }
        (view::table(&["Partition", "From", "To", "Copied"], rows, none))
        (more)
    }
}

pub(super) async fn start(visit: &Visit<'_>) -> Outcome {
    let mut form = Form::new(visit, "Rebalance", "./brokers");
    let throttle = form.number("throttle", "Throttle", 1..=i64::MAX, "");
    form.hint("Bytes a second for each broker. Empty for no limit.");
    let keep_free = form.number("keep_free", "Keep free", 0..=100, &KEEP_FREE_PERCENT.to_string());
    let keep_free = keep_free.and_then(|percent| u8::try_from(percent).ok()).unwrap_or(KEEP_FREE_PERCENT);
    form.hint("The percentage of each disk that copies leave free.");

    // Run the plan that the user saw, even if partition sizes have changed since.
    let shown = visit.account.plan.borrow().clone().filter(|(percent, _)| visit.is_post() && *percent == keep_free);
    let plan = match shown {
        Some((_, plan)) => plan,
        None => Rc::new(visit.pool().once(async |client| plan_rebalance(client, keep_free).await).await?),
    };
    visit.account.plan.replace(Some((keep_free, Rc::clone(&plan))));

    let is_running = matches!(*visit.account.rebalance.borrow(), Some(Rebalance::Running { .. }));
    form.require("", !is_running, "A rebalance is running already.");
    form.require("", !plan.is_empty(), "There is nothing to do.");
    form.effect(preview(&plan));
    form.depends_on(plan.moves.iter().map(|it| (it.partition.to_string(), &it.to)).collect::<Vec<_>>());
    form.confirm("rebalance");
    let options = [
        throttle.map(|rate| format!("--throttle {rate}")),
        (keep_free != KEEP_FREE_PERCENT).then(|| format!("--keep-free {keep_free}")),
    ];
    form.command("rebalance", &options.iter().flatten().flat_map(|option| option.split(' ')).collect::<Vec<_>>());
    if !form.is_ready() {
        return Ok(form.show("Rebalance"));
    }

    visit.announce(&format!("rebalance with {} moves", plan.moves.len()));
    visit.account.plan.take();
    visit.account.rebalance.replace(Some(Rebalance::Running { done: 0, all: plan.moves.len() }));
    let account = Rc::clone(&visit.account);
    tokio::task::spawn_local(async move {
        let report = |progress: &Progress| {
            account.rebalance.replace(Some(Rebalance::Running { done: progress.moves_done, all: progress.moves }));
        };
        let throttle = throttle.map(i64::unsigned_abs);
        let outcome = Box::pin(execute(&mut account.pool.client(), &plan, throttle, report)).await;
        let outcome = outcome.map(|outcome| outcome.notes.join(" ")).map_err(|error| error.message);
        if let Err(reason) = &outcome {
            tracing::info!(target: LOGGER, "The rebalance has stopped: {reason}");
        }
        account.rebalance.replace(Some(Rebalance::Ended(outcome)));
    });
    Ok(form.done("./brokers"))
}

fn preview(plan: &Plan) -> Markup {
    let change = |before: String, after: String| {
        html! {
            @if before == after { (after) } @else { span.faint { (before) " → " } b { (after) } }
        }
    };
    let brokers = html! {
        @for it in &plan.brokers { tr {
            td { "Node " (it.id) }
            td.number { (change(count(it.before.replicas), count(it.after.replicas))) }
            td.number { (change(count(it.before.leaders), count(it.after.leaders))) }
            td.number { (change(bytes(it.before.bytes as f64), bytes(it.after.bytes as f64))) }
        } }
    };
    let (shown, more) = view::first(&plan.moves);
    let moves = html! {
        @for it in shown { tr {
            td { (Text(&it.partition.to_string())) }
            td { (change(ids(&it.from), ids(&it.to))) }
            td.number { (bytes(it.bytes as f64)) }
        } }
    };
    html! {
        p.notice { (Lines(&plan.summary().join("\n"))) }
        (view::table(&["Broker", ">Replicas", ">Leaders", ">Data"], brokers, Markup::default()))
        (view::table(&["Partition", "Replicas", ">To copy"], moves, Markup::default()))
        (more)
    }
}

fn ids(brokers: &[i32]) -> String {
    brokers.iter().map(i32::to_string).collect::<Vec<_>>().join(", ")
}
