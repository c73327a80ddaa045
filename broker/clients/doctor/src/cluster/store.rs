//! Checks remote storage, as each broker reports it. The doctor itself never contacts remote storage.

use milena_client::activity::{Activity, StoreState};

use crate::{
    kinds,
    report::{Observations, Report, tool},
};

const REMOVAL_PAUSED_KEY: &str = "remote.log.orphan.removal.paused";

pub(super) fn examine(brokers: &[(i32, Activity)], mut gaps: Vec<String>, report: &mut Report) {
    let mut seen = Observations::default();
    let with_store = brokers.iter().find_map(|(id, activity)| Some((id, &activity.tiering.as_ref()?.store)));
    for (id, activity) in brokers {
        let Some(tiering) = &activity.tiering else {
            if let Some((other, store)) = with_store {
                seen.add(
                    &kinds::STORE_NOT_CONFIGURED,
                    format!("broker {id} has no remote storage, but broker {other} uses {store}"),
                    [],
                );
            }
            continue;
        };
        let store = &tiering.store;
        if tiering.is_removal_paused {
            let options =
                format_args!("--alter --entity-type brokers --entity-default --delete-config {REMOVAL_PAUSED_KEY}");
            seen.add(
                &kinds::STORE_REMOVAL_PAUSED,
                format!("broker {id} does not delete objects from {store}"),
                [tool("configs", options)],
            );
        }

        let kind = match tiering.state {
            StoreState::Ok => continue,
            StoreState::Unknown => {
                gaps.push(format!("broker {id} is waiting for the first response from {store}"));
                continue;
            }
            StoreState::Denied => &kinds::STORE_DENIED,
            StoreState::NoBucket => &kinds::STORE_BUCKET_MISSING,
            StoreState::NoResponse => &kinds::STORE_UNREACHABLE,
            StoreState::Failed => &kinds::STORE_FAILING,
        };
        let seconds = activity.now_ms.saturating_sub(tiering.since_ms).max(0) / 1_000;
        seen.add(kind, format!("broker {id} has been unable to use {store} for {seconds} s: {}", tiering.error), []);
    }
    report.add("store", seen.findings(), gaps);
}

#[cfg(test)]
mod tests {
    use milena_client::activity::Tiering;

    use super::*;
    use crate::report::ids;

    fn report(state: StoreState, is_removal_paused: bool) -> Report {
        let (store, error) = ("s3://logs".to_owned(), "no".to_owned());
        let tiering = Some(Tiering { store, state, error, since_ms: 2_000, is_removal_paused, ..Tiering::default() });
        let brokers = [(2, Activity { now_ms: 9_000, tiering, ..Activity::default() })];

        let mut report = Report::default();
        examine(&brokers, Vec::new(), &mut report);
        report
    }

    #[test]
    fn each_state_of_the_store_has_its_finding() {
        for (state, id) in [
            (StoreState::Denied, "store-denied"),
            (StoreState::NoBucket, "store-bucket-missing"),
            (StoreState::NoResponse, "store-unreachable"),
            (StoreState::Failed, "store-failing"),
        ] {
            let findings = report(state, false).findings;
            assert_eq!(ids(&findings), [id]);
            assert_eq!(findings[0].evidence, ["broker 2 has been unable to use s3://logs for 7 s: no"]);
        }
        assert_eq!(ids(&report(StoreState::Ok, true).findings), ["store-removal-paused"]);
    }

    #[test]
    fn a_broker_without_a_store_is_named_only_beside_one_with_a_store() {
        let tiering = Tiering { store: "/shared".to_owned(), state: StoreState::Ok, ..Tiering::default() };
        let evidence = |tiering| {
            let mut report = Report::default();
            examine(
                &[(1, Activity::default()), (2, Activity { tiering, ..Activity::default() })],
                Vec::new(),
                &mut report,
            );
            report.findings.into_iter().flat_map(|finding| finding.evidence).collect::<Vec<_>>()
        };
        assert_eq!(evidence(Some(tiering)), ["broker 1 has no remote storage, but broker 2 uses /shared"]);
        assert!(evidence(None).is_empty());
    }

    #[test]
    fn a_store_counts_as_checked_only_after_its_first_answer() {
        assert_eq!(report(StoreState::Ok, false), Report { checked: vec!["store"], ..Report::default() });
        assert_eq!(report(StoreState::Unknown, false).skipped.len(), 1);
    }
}
