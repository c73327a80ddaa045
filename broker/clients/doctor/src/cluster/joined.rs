//! Reports that Milena brokers have joined an Apache Kafka cluster, and replaces the advice that cannot work there.

use milena_client::activity::Activity;

use crate::{
    kinds::{self, scrubbing},
    report::{Finding, Observations, list},
};

const ELECTION: &str = "Start the brokers that have a replica of these partitions, with all their disks. An unclean \
    election (kafka-leader-election.sh --election-type unclean) is a last resort: Apache Kafka's controller does not \
    choose the most complete log, so records may be lost. If a Milena replica has lost records, its broker's log shows \
    how to accept the loss. See docs/joining.md.";

/// The advice for a joined cluster, by finding id.
const CURES: [(&str, &str); 6] = [
    (
        kinds::QUORUM_LOST.id,
        "Start the Apache Kafka controllers that are down. If they are running, check the network between them.",
    ),
    (kinds::ELECTION_WAITING.id, ELECTION),
    (kinds::LOG_DIR_MISSING.id, ELECTION),
    (kinds::PARTITIONS_OFFLINE.id, ELECTION),
    (
        scrubbing::PARTITION_CORRUPT.id,
        "A joined broker does not repair replicas automatically. If another replica is in sync, reassign the damaged \
         replica to another broker. If no replica is intact, the last resort is milena repair on the stopped broker.",
    ),
    (
        scrubbing::OLD_LOG_KEPT.id,
        "On the broker shown above, inspect the old log with the command \"milena storage aside\". Then export or \
         remove the old log.",
    ),
];

/// Names the program of each broker that responds, if the cluster is joined.
pub(super) fn judge(milena: &[(i32, Activity)], kafka: &[i32]) -> Vec<Finding> {
    let mut seen = Observations::default();
    if milena.iter().any(|(_, activity)| activity.is_joined) {
        let mut add = |evidence: String| seen.add(&kinds::CLUSTER_JOINED, evidence, []);
        add(format!("Milena runs on broker {}", list(milena.iter().map(|(id, _)| id))));
        if !kafka.is_empty() {
            add(format!("Apache Kafka runs on broker {}", list(kafka)));
        }
        add("Apache Kafka runs on the controllers".to_owned());
    }
    seen.findings()
}

/// Does nothing unless one of the findings says that the cluster is joined.
pub(super) fn correct_advice(findings: &mut [Finding]) {
    if findings.iter().all(|finding| finding.id != kinds::CLUSTER_JOINED.id) {
        return;
    }
    for finding in findings {
        if let Some((_, cure)) = CURES.into_iter().find(|(id, _)| *id == finding.id) {
            cure.clone_into(&mut finding.cure);
        }
        let needs_own_controllers =
            |command: &str| ["milena verify ", "milena recover-partitions "].iter().any(|it| command.starts_with(it));
        finding.commands.retain(|command| !needs_own_controllers(command));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tool;

    fn joined() -> [(i32, Activity); 1] {
        [(3, Activity { is_joined: true, ..Activity::default() })]
    }

    #[test]
    fn only_a_joined_cluster_lists_the_program_of_each_broker() {
        let (milena, controllers) = ("Milena runs on broker 3", "Apache Kafka runs on the controllers");
        assert_eq!(judge(&joined(), &[1, 2])[0].evidence, [milena, "Apache Kafka runs on broker 1, 2", controllers]);
        assert_eq!(judge(&joined(), &[])[0].evidence, [milena, controllers]);
        assert_eq!(judge(&[(3, Activity::default())], &[]), []);
        assert_eq!(judge(&[], &[1, 2]), []);
    }

    #[test]
    fn only_a_joined_cluster_gets_no_advice_to_verify() {
        let mut seen = Observations::default();
        seen.add(
            &scrubbing::PARTITION_CORRUPT,
            String::new(),
            [tool("verify", "--topic t"), tool("recover-partitions", "")],
        );
        let mut findings = seen.findings();
        let advice = |it: &Finding| (it.cure.contains("milena recover-partitions"), it.commands.len());

        correct_advice(&mut findings);
        assert_eq!(advice(&findings[0]), (true, 2));

        findings.extend(judge(&joined(), &[1]));
        correct_advice(&mut findings);
        assert_eq!(advice(&findings[0]), (false, 0));
    }
}
