//! The plan of `milena rebalance`.

use milena_client::{Client, Error, reassignments};
use milena_utils::text::counted;

use crate::{
    layout::{Layout, State},
    plan::{Plan, some},
    planner, refusal,
    survey::survey,
    throttle,
};

/// Plans the moves that even out the brokers, and changes nothing.
///
/// The plan leaves `keep_free_percent` of each disk free. Fails while a broker with replicas is down.
pub async fn plan_rebalance(client: &mut Client, keep_free_percent: u8) -> Result<Plan, Error> {
    let survey = survey(client, keep_free_percent).await?;
    let mut plan = decide(&survey.layout)?;
    throttle::note(client, &mut plan).await?;
    if survey.has_hidden_topics {
        plan.notes.push("The plan excludes the topics that this user is not authorized to describe.".to_owned());
    }
    Ok(plan)
}

/// Plans to cancel all running reassignments and to remove their throttle, and changes nothing.
pub async fn plan_cancellation(client: &mut Client) -> Result<Plan, Error> {
    let mut plan = Plan { cancelled: reassignments::ongoing(client).await?.into_keys().collect(), ..Plan::default() };
    throttle::note(client, &mut plan).await?;
    Ok(plan)
}

fn decide(layout: &Layout) -> Result<Plan, Error> {
    let mut notes = Vec::new();
    for broker in &layout.brokers {
        let id = broker.id;
        match (broker.state, layout.on(id).count()) {
            (State::Down, 0) => notes.push(format!("Broker {id} is down, and is excluded from the plan.")),
            // A plan without this broker would have to be undone when it returns.
            (State::Down, count) => {
                let replicas = counted(count, "replica");
                return Err(refusal(format!(
                    "Broker {id} is down, and has {replicas}. Start it before you rebalance. If it is gone for good, \
                     run: milena decommission {id}"
                )));
            }
            (State::Cordoned, _) => {
                notes.push(format!(
                    "Broker {id} is excluded from the plan: its log dirs are offline or in cordoned.log.dirs."
                ));
            }
            (State::Open, _) if broker.available_bytes == 0 => {
                notes.push(format!("Broker {id} has too little free disk space for more replicas."));
            }
            (State::Open, _) => {}
        }
    }

    let offline: Vec<_> = layout.partitions.iter().filter(|it| it.leader.is_none()).map(|it| &it.name).collect();
    if !offline.is_empty() {
        notes.push(format!("Partitions without a leader are excluded from the plan: {}.", some(&offline)));
    }

    let mut plan = Plan::new(layout, &planner::rebalance(layout));
    plan.lacks_space = plan.copies() == 0 && would_copy_with_space(layout);
    if plan.lacks_space {
        notes.push(
            "No replica can move, because there is not enough disk space. Free some space, or lower --keep-free."
                .to_owned(),
        );
    }
    plan.notes.extend(notes);
    Ok(plan)
}

fn would_copy_with_space(layout: &Layout) -> bool {
    let mut unlimited = layout.clone();
    for broker in &mut unlimited.brokers {
        broker.available_bytes = u64::MAX;
    }
    Plan::new(&unlimited, &planner::rebalance(&unlimited)).copies() > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_without_room_does_not_count_as_balanced() {
        for (second_holder, available_bytes, lacks_space) in
            [(1, 0, true), (1, 50, true), (1, 500, false), (2, 0, false)]
        {
            let mut layout = Layout::of("--", &[&[1], &[second_holder]]);
            layout.partitions.iter_mut().for_each(|partition| partition.bytes = 100);
            layout.brokers[1].available_bytes = available_bytes;
            assert_eq!(decide(&layout).unwrap().lacks_space, lacks_space, "{second_holder} {available_bytes}");
        }
    }

    #[test]
    fn a_plan_that_only_changes_leaders_names_the_lack_of_room() {
        let mut layout = Layout::of("---", &[&[1, 2], &[1, 2], &[1, 2]]);
        layout.partitions.iter_mut().for_each(|partition| partition.bytes = 100);
        layout.brokers[2].available_bytes = 50;

        let summary = decide(&layout).unwrap().summary();
        assert!(
            summary[0].starts_with("Change the leader") && summary[1].contains("not enough disk space"),
            "{summary:?}"
        );
    }
}
