//! `milena recover-partitions` shows and takes the way out that loses least, and `--prefer` refuses a worse one.

use super::lost::{FOURTH, quarantined};
use super::rebuilt::{corrupt, remove_segment, segment_at};
use super::*;

impl Cluster {
    /// Returns the exit code and the output.
    pub(super) fn recover(&self, options: &str) -> (i32, String) {
        let ran = self.try_run(&format!("recover-partitions {options}"));
        (ran.code.unwrap(), ran.stdout + &ran.stderr)
    }

    /// Returns the first output without `--yes` that has this text.
    pub(super) fn until_planned(&self, text: &str) -> String {
        until(&format!("a plan says: {text}"), || {
            let (code, said) = self.recover("");
            (code == 1 && said.contains(text)).then_some(said)
        })
    }
}

/// The options that a run without `--yes` offers. Warnings about the dead broker may follow them.
pub(super) fn offered(plan: &str) -> &str {
    let options = plan.lines().find_map(|line| line.split_once("repeat this command with: "));
    options.unwrap_or_else(|| panic!("{plan}")).1
}

pub(super) fn check_says(said: &str, texts: &[&str]) {
    for text in texts {
        assert!(said.contains(text), "\"{text}\" is missing in: {said}");
    }
}

/// The leader's broker never returns, and the follower is no witness.
fn without_dead_leader() -> Cluster {
    let mut cluster = Cluster::before_outage(&[FOURTH, 3], "");
    cluster.kill_together();
    (1..=3).for_each(|id| cluster.launch(id));
    cluster
}

#[test]
fn only_yes_elects_a_replica_in_the_place_of_a_dead_one() {
    let cluster = without_dead_leader();
    let plan = cluster.until_planned("Way out: elect broker 3.");
    check_says(&plan, &["Broker 4: down", "Broker 3: offsets 0 to 3", "an unknown number", "first start broker 4"]);
    assert_eq!(cluster.partition().unwrap().leader_id, -1);

    for (options, refusal) in [("--topic none", "Topic none"), ("--topic t --partition 1 --yes", "t-1 does not exist")]
    {
        let (code, said) = cluster.recover(options);
        assert!(code == 1 && said.contains(refusal), "{said}");
    }

    let (code, said) = cluster.recover(offered(&plan));
    assert!(code == 0 && said.contains("t-0 is recovered, and broker 3 leads it."), "{said}");
    let audited = r#""action":"RecoverPartitions","resource_type":"topic","resource":"t","result":"success""#;
    assert_eq!((1..=3).map(|id| cluster.log(id).matches(audited).count()).sum::<usize>(), 1);
    until("no partition waits", || (cluster.recover("") == (0, "No partition is waiting.\n".to_owned())).then_some(()));
}

#[test]
fn a_plan_does_not_run_after_its_situation_has_changed() {
    let mut cluster = without_dead_leader();
    let outdated = cluster.until_planned("Way out: elect broker 3.");

    cluster.stop(3);
    cluster.corrupt_new_value(3);
    cluster.start(3);
    let plan = cluster.until_planned("Way out: keep the log of broker 3, and declare");
    let (code, said) = cluster.recover(offered(&outdated));
    assert!(code == 1 && said.contains("The situation has changed"), "{said}");
    assert_eq!(cluster.lying_in(3, "-stray"), [""; 0]);

    // The new plan has two steps, because the controller still waits for the dead broker.
    let (code, said) = cluster.recover(offered(&plan));
    check_says(&said, &["declared the offsets 2 of t-0 lost", "has run an unclean election", "broker 3 leads it"]);
    assert_eq!(code, 0, "{said}");
}

#[test]
fn if_all_replicas_are_corrupt_the_plan_names_what_it_quarantines() {
    let mut cluster = Cluster::before_outage(&[FOURTH, 3], "");
    cluster.stop(3);
    cluster.stop(FOURTH);
    corrupt(&cluster, FOURTH, "old");
    remove_segment(&segment_at(&cluster, FOURTH, 1), &["index"]);
    cluster.corrupt_new_value(3);
    cluster.start(3);
    cluster.start(FOURTH);

    let plan = cluster.until_planned("Way out: keep the log of broker 3, and declare");
    check_says(&plan, &["corrupt at the offsets 1;", "corrupt at the offsets 2;", "gives up the committed offsets 2."]);
    let (code, said) = cluster.recover("--topic t --partition 0 --yes");
    assert_eq!(code, 0, "{said}");

    cluster.until_in_sync(&[3, FOURTH]);
    assert_eq!(cluster.values_of(3, "b"), [Some("old".to_owned())]);
    assert!(quarantined(&cluster, FOURTH).contains("new value"));
}

/// The doctor advised `--prefer` for the corrupt log, because it was the longest. That removed a record from the intact replica.
#[test]
fn prefer_refuses_to_give_up_a_record_that_an_intact_replica_has() {
    let mut cluster = Cluster::before_outage(&[FOURTH, 3], "");
    cluster.kill(3);
    cluster.until_in_sync(&[FOURTH]);
    cluster.produce_unreplicated("never acknowledged by all");
    cluster.stop(FOURTH);
    cluster.corrupt_new_value(FOURTH);
    cluster.start(3);
    cluster.start(FOURTH);
    cluster.doctor_says(&["partition-damaged", "no available replica is known to have all the records"]);

    let (_, said) = cluster.verify("--partition 0 --prefer 4");
    check_says(&said, &["did not declare any records lost", "elect broker 3. Run milena recover-partitions"]);

    let plan = cluster.until_planned("Way out: elect broker 3.");
    check_says(&plan, &["gives up the offsets 4, which are not known to be committed."]);
    let (code, said) = cluster.recover(offered(&plan));
    assert_eq!(code, 0, "{said}");
    cluster.check_recovered(&[3, FOURTH]);
    assert!(quarantined(&cluster, FOURTH).contains("never acknowledged by all"));
}

/// The log with the declared hole was a beginning of the new leader's log by its epochs. It rejoined without a rebuild, and served
/// the old value once it led.
#[test]
fn a_log_with_a_declared_loss_is_rebuilt_from_a_leader_that_still_has_the_records() {
    let mut cluster = Cluster::before_outage(&[FOURTH, 3], "");
    cluster.stop(3);
    cluster.stop(FOURTH);
    cluster.corrupt_new_value(FOURTH);
    cluster.start(FOURTH);
    let plan = cluster.until_planned("Way out: keep the log of broker 4, and declare");
    check_says(&cluster.recover(offered(&plan)).1, &["declared the offsets 2 of t-0 lost"]);

    cluster.stop(FOURTH);
    cluster.start(3);
    until("broker 3 leads", || {
        cluster.recover("--yes");
        cluster.partition().filter(|it| it.leader_id == 3)
    });
    cluster.start(FOURTH);
    cluster.check_recovered(&[3, FOURTH]);
}

/// The command said "recovered" after the election, although consumers still waited for the oldest records.
#[test]
fn an_elected_log_without_its_oldest_records_is_not_called_recovered() {
    let mut cluster = Cluster::before_outage(&[FOURTH, 3], "");
    cluster.kill_together();
    remove_segment(&segment_at(&cluster, 3, 0), &["log", "index", "timeindex"]);
    (1..=3).for_each(|id| cluster.launch(id));

    let (code, said) = cluster.recover(offered(&cluster.until_planned("Way out: elect broker 3.")));
    assert!(code == 1 && said.contains("is led by broker 3, but still lacks records"), "{said}");
    let (code, said) = cluster.recover(offered(&cluster.until_planned("Way out: keep the log of broker 3")));
    assert!(code == 0 && said.contains("t-0 is recovered"), "{said}");
}
