//! The cases of `compat tiering --all` beside the life of a topic.

use super::{
    Options, TOPIC,
    reading::{Batches, Step},
    site::{EARLIEST, Site, milena},
    store::{Kind, SECRET},
};
use crate::{
    Outcome,
    scenarios::offsets::delete_records,
    testbed::{
        changes,
        nodes::{ids, until},
    },
};

pub(super) const DAMAGE_ERRORS: &[&str] = &[];
const SEGMENTS: i64 = 6;

/// Each object in turn is damaged, cut and removed. A consumer gets the right batches or an error, and all after the repair.
pub(super) fn damage(site: &mut Site<'_>, _: &Options) -> Outcome {
    site.create_filled_topic(TOPIC, 3)?;
    let (bootstrap, mut batches) = (site.nodes.bootstrap(), Batches::default());
    batches.read_all(&bootstrap, TOPIC, 0, 0)?;

    let mut refusals = 0;
    for name in site.store.names(&site.topic_id(TOPIC)?)? {
        // An earlier manifest goes after its delay.
        let Ok(sound) = site.store.get(&name) else { continue };
        let (middle, mut flipped) = (sound.len() / 2, sound.clone());
        flipped[middle] ^= 1;

        for (fault, bytes) in [("damaged", Some(&flipped[..])), ("cut", Some(&sound[..middle])), ("lost", None)] {
            let in_context = |error| format!("{name} is {fault}: {error}");
            bytes.map_or_else(|| site.store.delete(&name), |bytes| site.store.put(&name, bytes))?;
            site.lead_with_empty_cache(TOPIC, 1)?;
            refusals += usize::from(is_refused(&mut batches, &bootstrap).map_err(in_context)?);

            site.store.put(&name, &sound)?;
            batches.read_all(&bootstrap, TOPIC, 0, 0).map_err(in_context)?;
        }
    }

    // The first segment has at least one object, and a manifest names it.
    if refusals < 6 { Err(format!("only {refusals} reads have failed").into()) } else { site.check_secrecy() }
}

/// Whether a reader of the whole topic meets an error. It must not wait for ever.
fn is_refused(batches: &mut Batches, bootstrap: &str) -> Outcome<bool> {
    const UNKNOWN_SERVER_ERROR: i16 = -1;
    let mut offset = 0;
    until("a read ends or fails", || match batches.read_on(bootstrap, TOPIC, 0, &mut offset) {
        Ok(Step::End) => Ok(Ok(false)),
        Ok(Step::Refused(UNKNOWN_SERVER_ERROR)) => Ok(Ok(true)),
        Ok(step) => Err(format!("{step:?}").into()),
        Err(error) => Ok(Err(error)),
    })?
}

/// DeleteRecords, total retention and the deletion of a topic remove objects, and only their own.
pub(super) fn deletion(site: &mut Site<'_>, _: &Options) -> Outcome {
    ["kept", TOPIC].iter().try_for_each(|topic| site.create_filled_topic(topic, SEGMENTS))?;
    let (bootstrap, id) = (site.nodes.bootstrap(), site.topic_id(TOPIC)?);
    site.let_lead(TOPIC, 1)?;
    until_segments(site, &id, 5)?;

    let answer = site.nodes.ask(1, 2, &delete_records(TOPIC, &[(0, 2)]))?;
    if answer.topics.iter().flat_map(|topic| &topic.partitions).any(|row| row.low_watermark != 2) {
        return Err(format!("{answer:?}").into());
    }
    // The next leader knows the log start, and the objects go although their leader has died before their delay.
    site.nodes.kill(1)?;
    if site.offset(TOPIC, 0, EARLIEST)? != 2 {
        return Err("the log start has not survived its leader".into());
    }
    site.nodes.start_together(&[1])?;
    until_segments(site, &id, 3)?;
    Batches::default().read_all(&bootstrap, TOPIC, 0, 2)?;

    // Three segments are the fewest with so many bytes. One of them is both local and tiered, and must count once.
    changes::set_for_topic(&site.nodes, TOPIC, "retention.bytes", "2000000")?;
    until_segments(site, &id, 2)?;
    Batches::default().read_all(&bootstrap, TOPIC, 0, 3)?;

    changes::delete_topic(&site.nodes, TOPIC)?;
    until("the objects of a deleted topic go", || match &site.store.names(&id)?[..] {
        [] => Ok(()),
        left => Err(format!("{left:?}").into()),
    })?;
    Batches::default().read_all(&bootstrap, "kept", 0, 0)
}

/// Waits until so many objects of a topic hold batches.
fn until_segments(site: &Site<'_>, topic_id: &str, count: usize) -> Outcome {
    until(&format!("the store has {count} segments"), || {
        let mut objects = site.store.names(topic_id)?;
        objects.retain(|name| name.rsplit('.').next() == Some("log"));
        if objects.len() == count { Ok(()) } else { Err(format!("it has {}", objects.len()).into()) }
    })
}

/// The doctor names a broker without a store, a wrong key, a missing bucket and a store that does not answer, and nothing of a
/// sound store.
pub(super) fn doctor(site: &mut Site<'_>, options: &Options) -> Outcome {
    for (is_enabled, expected) in [(false, &["store-not-configured"][..]), (true, &[])] {
        site.nodes.stop(3)?;
        site.nodes.node(3).add_settings(&format!("remote.log.storage.system.enable={is_enabled}\n"))?;
        site.nodes.start_together(&[3])?;
        until_findings(site, expected)?;
    }
    site.create_filled_topic(TOPIC, 3)?;
    until_findings(site, &[])?;

    let wrong = match options.store {
        Kind::S3 => vec![
            ("rsm.config.storage.aws.secret.access.key", format!("{SECRET}-wrong"), "store-denied"),
            ("rsm.config.storage.aws.access.key.id", "unknown-key".to_owned(), "store-denied"),
            ("rsm.config.storage.s3.bucket.name", "no-such-bucket".to_owned(), "store-bucket-missing"),
        ],
        // The emulator checks no token, and its errors are not Google's.
        Kind::Gcs => Vec::new(),
        Kind::Azure => vec![
            ("rsm.config.storage.azure.account.key", format!("{SECRET}More"), "store-denied"),
            ("rsm.config.storage.azure.container.name", "no-such-container".to_owned(), "store-bucket-missing"),
        ],
    };
    for (key, value, finding) in wrong {
        site.nodes.node(1).add_settings(&format!("{key}={value}\n"))?;
        site.lead_with_empty_cache(TOPIC, 1)?;
        if !is_refused(&mut Batches::default(), &site.nodes.bootstrap())? {
            return Err(format!("the tier is read with a wrong {key}").into());
        }
        until_findings(site, &[finding])?;
        site.check_secrecy()?;

        for (key, value) in site.store.settings(1) {
            site.nodes.node(1).add_settings(&format!("{key}={value}\n"))?;
        }
    }

    site.store.freeze()?;
    site.lead_with_empty_cache(TOPIC, 1)?;
    until_findings(site, &["store-unreachable"])?;
    site.store.thaw()?;
    Batches::default().read_all(&site.nodes.bootstrap(), TOPIC, 0, 0)?;
    until_findings(site, &[])
}

/// Waits until the doctor has exactly these findings about the store.
fn until_findings(site: &Site<'_>, expected: &[&str]) -> Outcome {
    until(&format!("the doctor finds {expected:?}"), || {
        let report: serde_json::Value = serde_json::from_str(&site.doctor()?)?;
        let is_checked = report["checked"].as_array().is_some_and(|checks| checks.contains(&"store".into()));
        let ids = report["findings"].as_array().into_iter().flatten().filter_map(|finding| finding["id"].as_str());
        let found: Vec<&str> = ids.filter(|id| id.starts_with("store-")).collect();
        if is_checked && found == expected { Ok(()) } else { Err(report.to_string().into()) }
    })
}

/// Kafka could not read the tier, so `storage release` refuses and changes nothing.
pub(super) fn release(site: &mut Site<'_>, _: &Options) -> Outcome {
    site.create_filled_topic(TOPIC, SEGMENTS)?;
    ids().try_for_each(|id| site.nodes.stop(id))?;

    let files: Vec<String> = ids().map(|id| site.nodes.node(id).properties().display().to_string()).collect();
    let tools = site.tools;
    let outputs = std::thread::scope(|scope| {
        let runs: Vec<_> =
            files.iter().map(|file| scope.spawn(|| milena(tools, &["storage", "release", "-c", file]))).collect();
        runs.into_iter().map(|run| run.join().map_err(|_| "a thread has panicked")?).collect::<Outcome<Vec<_>>>()
    })?;
    for output in outputs {
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.code() != Some(1) || !said.contains(TOPIC) || !said.contains("remote.storage.enable") {
            return Err(format!("the release ends with {}: {said}", output.status).into());
        }
    }

    site.nodes.start_together(&ids().collect::<Vec<_>>())?;
    Batches::default().read_all(&site.nodes.bootstrap(), TOPIC, 0, 0)
}
