//! `milena verify`: the leaders check, compare and repair the replicas of their partitions now. Kafka has no such tool.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use futures_util::future::try_join_all;
use milena_client::{
    Client, Error,
    verification::{Request, Verdict, Verification},
};

use crate::{
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, value},
    shell::{End, Shell},
};

pub(super) const OPTIONS: [Opt; 5] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    value(&["topic"], "name", "Verify only this topic. May be repeated."),
    value(&["partition"], "index", "Verify only this partition of the topic."),
    value(
        &["prefer"],
        "broker id",
        "Where replicas differ, keep this broker's records. The other brokers copy them and quarantine their own. If \
         every replica is known to be corrupt or incomplete, the records that this broker is missing are declared \
         lost, unless milena recover-partitions knows a way that loses less. Requires --topic and --partition.",
    ),
];

/// Maximum attempts for a partition whose leader is missing, changes or does not respond.
const ATTEMPTS: usize = 5;
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "Reads every replica from its disk, compares the replicas, checks the objects in remote storage, \
        and repairs corruption. Exits with 0 only if everything was verified and is equal. Requires the Alter \
        permission on the cluster.";
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
    options.refuse_words()?;
    let number = |name: &str| -> Result<Option<i32>, End> {
        let parse = |text: &str| text.parse().map_err(|_| options.usage(format!("--{name} needs a number.")));
        options.value(name)?.map(parse).transpose()
    };
    let (only, prefer) = (number("partition")?, number("prefer")?);
    let names: Vec<&str> = options.values("topic").into_iter().collect();
    if (only.is_some() && names.len() != 1) || (prefer.is_some() && only.is_none()) {
        return Err(options.usage("--partition needs one --topic, and --prefer needs both."));
    }

    let mut client = shell.client(&options)?;
    let names = Some(&names[..]).filter(|names| !names.is_empty());
    let mut requests = BTreeMap::<Option<i32>, Vec<Request>>::new();
    for (topic, found) in client.operation("describeTopics", async |client| client.topics(names, false).await).await? {
        let found =
            found.map_err(|error| End::failed(format!("Topic {topic} cannot be verified. {}", error.message)))?;
        for (partition, leader) in (0..).zip(found.leaders).filter(|(index, _)| only.is_none_or(|only| only == *index))
        {
            let request = Request { id: rand::random(), topic: topic.clone(), partition, prefer };
            requests.entry(leader.map(|it| it.node)).or_default().push(request);
        }
    }
    if let Some(index) = only.filter(|_| requests.is_empty()) {
        return Err(End::failed(format!("The topic has no partition {index}.")));
    }

    // Each leader works on one partition at a time, and all leaders work at once.
    let clients = requests.keys().map(|_| shell.client(&options)).collect::<Result<Vec<_>, _>>()?;
    let total = requests.values().map(Vec::len).sum::<usize>();
    let state = RefCell::new((shell, BTreeMap::<Verdict, usize>::new()));
    let progress = || {
        let (shell, verdicts) = &mut *state.borrow_mut();
        shell.progress(verdicts.values().sum::<usize>() as u64, total as u64, "partitions");
    };
    let verify_all = async |mut client: Client, leader: Option<i32>, requests: &[Request]| {
        for request in requests {
            let verification = verify(&mut client, request, leader, progress).await?;
            let (shell, verdicts) = &mut *state.borrow_mut();
            for line in lines(request, &verification) {
                shell.say(line);
            }
            shell.flush();
            *verdicts.entry(verification.verdict).or_default() += 1;
        }
        Ok::<(), Error>(())
    };
    let leaders = clients.into_iter().zip(&requests).map(|(client, (leader, all))| verify_all(client, *leader, all));
    let outcome = try_join_all(leaders).await;
    if let Err(error) = outcome {
        return Err(client.explain_if_joined("milena verify", error).await.into());
    }

    let (_, verdicts) = state.into_inner();
    let [equal, different, corrupt, unseen] = [Verdict::Equal, Verdict::Different, Verdict::Corrupt, Verdict::NotSeen]
        .map(|it| verdicts.get(&it).copied().unwrap_or(0));
    let summary = format!("Partitions: {equal} equal, {different} different, {corrupt} damaged, {unseen} not seen.");
    Err(if equal == total { End::said(summary) } else { End::failed_aloud(summary) })
}

/// Verifies one partition. An `Err` ends the tool; a failure that concerns only this partition gives
/// [`Verdict::NotSeen`].
async fn verify(
    client: &mut Client,
    request: &Request,
    mut leader: Option<i32>,
    mut progress: impl FnMut(),
) -> Result<Verification, Error> {
    let (mut attempts, mut repairs) = (1..ATTEMPTS, Vec::new());
    loop {
        progress();
        // Without a leader, the preferred broker may declare its missing records lost, and then become the leader.
        let findings = match leader.or(request.prefer) {
            None => vec!["It has no leader".to_owned()],
            Some(broker) => match client.verify(broker, request).await {
                Ok(Some(mut verification)) => {
                    repairs.append(&mut verification.repairs);
                    let awaits_leader = leader.is_none() && !repairs.is_empty();
                    if !verification.has_new_leader && !awaits_leader {
                        return Ok(Verification { repairs, ..verification });
                    }
                    verification.findings
                }
                Ok(None) => continue,
                Err(error) if error.is_retriable => vec![error.message],
                Err(error) => return Err(error),
            },
        };
        if attempts.next().is_none() {
            return Ok(Verification { verdict: Verdict::NotSeen, findings, repairs, has_new_leader: false });
        }

        tokio::time::sleep(PAUSE).await;
        let topic = client.topics(Some(&[&request.topic]), false).await.ok().and_then(|mut it| it.pop_first()?.1.ok());
        leader = topic.and_then(|topic| Some(topic.leaders.get(request.partition as usize).copied()??.node));
    }
}

/// A partition that is equal and has needed no repair gets no line.
fn lines(Request { topic, partition, .. }: &Request, verification: &Verification) -> Vec<String> {
    let verdict = match verification.verdict {
        Verdict::Equal => "equal",
        Verdict::NotSeen => "not seen",
        Verdict::Corrupt => "damaged",
        Verdict::Different => "different",
    };
    let repairs = verification.repairs.iter().map(|repair| format!("{topic}-{partition} repaired: {repair}"));
    repairs
        .chain(verification.findings.iter().map(|finding| format!("{topic}-{partition} {verdict}: {finding}")))
        .collect()
}
