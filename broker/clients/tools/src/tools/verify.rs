//! `milena verify`: the leaders check, compare and heal the replicas of their partitions now. Kafka has no such tool.

use std::{collections::BTreeMap, time::Duration};

use milena_client::{
    Client, Error,
    verification::{Request, Verdict, Verification},
};

use crate::{
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, value},
    shell::{End, Shell},
};

const OPTIONS: [Opt; 5] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    value(&["topic"], "name", "Verify only this topic. It may be repeated."),
    value(&["partition"], "index", "Verify only this partition of the topic."),
    value(
        &["prefer"],
        "broker id",
        "Where replicas differ, the others take the records of this broker and set their own aside. It needs --topic and \
         --partition.",
    ),
];

/// How often a partition is begun whose leader is missing, changes or does not answer.
const ATTEMPTS: usize = 5;
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "Reads every replica from its disk, compares the replicas, checks the objects of the tier, and heals damage. \
                   Exits with 0 only if everything was seen and is equal. Needs Alter on the cluster.";
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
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
    let mut requests = Vec::new();
    for (topic, found) in client.operation("describeTopics", async |client| client.topics(names, false).await).await? {
        let found =
            found.map_err(|error| End::failed(format!("Topic {topic} cannot be verified. {}", error.message)))?;
        for (partition, leader) in (0..).zip(found.leaders).filter(|(index, _)| only.is_none_or(|only| only == *index))
        {
            requests.push((
                Request { id: rand::random(), topic: topic.clone(), partition, prefer },
                leader.map(|it| it.node),
            ));
        }
    }
    if let Some(index) = only.filter(|_| requests.is_empty()) {
        return Err(End::failed(format!("The topic has no partition {index}.")));
    }

    let (mut verdicts, total) = (BTreeMap::<Verdict, usize>::new(), requests.len());
    for (done, (request, leader)) in requests.iter().enumerate() {
        let progress = |shell: &mut Shell| shell.progress(done as u64, total as u64, "partitions");
        let verification = verify(&mut client, request, *leader, || progress(shell)).await?;
        for line in lines(request, &verification) {
            shell.say(line);
            shell.flush();
        }
        *verdicts.entry(verification.verdict).or_default() += 1;
    }

    let [equal, different, damaged, unseen] = [Verdict::Equal, Verdict::Different, Verdict::Damaged, Verdict::NotSeen]
        .map(|it| verdicts.get(&it).copied().unwrap_or(0));
    let summary = format!("Partitions: {equal} equal, {different} different, {damaged} damaged, {unseen} not seen.");
    Err(if equal == total { End::said(summary) } else { End::failed_aloud(summary) })
}

/// An error ends the tool. What concerns only this partition counts as not seen.
async fn verify(
    client: &mut Client,
    request: &Request,
    mut leader: Option<i32>,
    mut progress: impl FnMut(),
) -> Result<Verification, Error> {
    let mut attempts = 1..ATTEMPTS;
    loop {
        progress();
        let reason = match leader {
            None => "It has no leader".to_owned(),
            Some(leader) => match client.verify(leader, request).await {
                Ok(Some(verification)) => return Ok(verification),
                Ok(None) => continue,
                Err(error) if error.is_retriable => error.message,
                Err(error) => return Err(error),
            },
        };
        if attempts.next().is_none() {
            return Ok(Verification { verdict: Verdict::NotSeen, findings: vec![reason], repairs: Vec::new() });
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
        Verdict::Damaged => "damaged",
        Verdict::Different => "different",
    };
    let repairs = verification.repairs.iter().map(|repair| format!("{topic}-{partition} repaired: {repair}"));
    repairs
        .chain(verification.findings.iter().map(|finding| format!("{topic}-{partition} {verdict}: {finding}")))
        .collect()
}
