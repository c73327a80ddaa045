//! `milena schemas`: compares two schema registries, or copies one into the other. Kafka has no such tool.
//!
//! The old registry is only read: `contents` sends nothing but GET, and no other module gets its client.

mod contents;
mod copy;
mod verify;

use std::collections::BTreeSet;

use milena_client::{
    defaults,
    registry::{Registry, RegistryError, URL},
};
use milena_utils::text::{counted, printable};

use super::cluster_mirrors::section;
use crate::{
    options::{Opt, Options, value},
    shell::{End, Shell},
};
use contents::Contents;
use copy::Step;

pub(super) const OPTIONS: &[Opt] = &[
    value(&["url"], "url", "The new registry; http://localhost:8081 by default."),
    value(&["command-config"], "file", "Properties file for the new registry, with keys such as basic.auth.user.info."),
    value(
        &["verify"],
        "url",
        "Compare the new registry (--url) with the old registry at this URL. The exit code is 1 unless both are equal.",
    ),
    value(
        &["copy-from"],
        "url",
        "Copy all schemas, with their ids and versions, from the old registry at this URL. If the copy is interrupted, \
         run the command again to continue.",
    ),
    value(&["source-config"], "file", "Properties file for the old registry."),
];

const UNFINISHED: &str = "The copy is unfinished. The new registry may be in IMPORT mode, in which clients cannot \
    register new schemas. Run this command again to finish the copy and to restore the mode.";

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let options = Options::parse("This tool compares or copies schema registries.", OPTIONS, arguments)?;
    options.requires_either("verify", "copy-from")?;
    let action = if options.has("verify") { "verify" } else { "copy-from" };
    let source = registry(&options, action, "source-config", shell)?;
    let target = registry(&options, "url", "command-config", shell)?;
    // The default of `--url` is also the usual address of the old registry.
    // Comparing a registry with itself would always succeed.
    if source.shares_address(&target) {
        return Err(End::failed("Both registries have the same address. Specify the new registry with --url."));
    }

    let old = Contents::read(&source, &BTreeSet::new(), shell).await.map_err(|error| failure("old", &error))?;
    let mut new = read_new(&target, &old, shell).await?;
    let mut differences = Vec::new();
    if action == "verify" {
        differences.extend(verify::additions(&old, &new));
    } else {
        Box::pin(import(&target, &old, &mut new, shell)).await?;
        new = read_new(&target, &old, shell).await?;
    }

    differences.extend(verify::differences(&old, &new));
    let missed = verify::look_up(&target, &old, &new, |_, _| true, shell).await;
    differences.extend(missed.map_err(|error| failure("new", &error))?);
    if !differences.is_empty() {
        return Err(End::failed_aloud(report("The registries differ:", differences)));
    }

    let subjects: BTreeSet<&String> = old.versions.keys().map(|(subject, _)| subject).collect();
    let (versions, subjects) = (counted(old.versions.len(), "version"), counted(subjects.len(), "subject"));
    shell.say(format_args!("Both registries have the same {versions} of {subjects}, with equal configs and modes."));
    Ok(())
}

/// The client for the option `url`, with the keys in the file of the option `config`.
fn registry(options: &Options, url: &str, config: &str, shell: &Shell) -> Result<Registry, End> {
    let mut properties = shell.file_of(options, config)?;
    if let Some(url) = options.value(url)? {
        properties.set(URL, url);
    }
    properties.set_default(URL, &defaults::registry_url());
    shell.resolve(&mut properties.0)?;
    Registry::new(&properties.0)?.ok_or_else(|| options.usage(format!("--{url} needs a URL")))
}

async fn read_new(target: &Registry, old: &Contents, shell: &mut Shell) -> Result<Contents, End> {
    Box::pin(Contents::read(target, &old.scopes, shell)).await.map_err(|error| failure("new", &error))
}

async fn import(target: &Registry, old: &Contents, new: &mut Contents, shell: &mut Shell) -> Result<(), End> {
    let aliases = copy::aliases(old);
    if !aliases.is_empty() {
        let title = "Nothing was changed, because these subjects have an alias in the old registry, so their own \
            versions cannot be read. Remove the aliases there before you copy the registry:";
        return Err(End::failed(report(title, aliases)));
    }

    // A different text is not a conflict if the new registry finds the schema by the old text.
    let missed = verify::look_up(target, old, new, |there, here| there.body != here.body, shell).await;
    let mut conflicts = missed.map_err(|error| failure("new", &error))?;
    conflicts.extend(copy::conflicts(old, new));
    if !conflicts.is_empty() {
        return Err(End::failed(report(
            "Nothing was changed, because the new registry has conflicting schemas:",
            conflicts,
        )));
    }

    let missing = old.versions.keys().filter(|subject_version| !new.versions.contains_key(*subject_version)).count();
    send(target, &copy::versions(old, new), shell).await?;
    // A subject loses its config and its mode when its last version is deleted.
    new.read_settings(target, shell).await.map_err(|error| unfinished(&error.to_string()))?;
    send(target, &copy::settings(old, new), shell).await?;
    shell.say(format_args!("Copied {}.", counted(missing, "version")));
    Ok(())
}

async fn send(target: &Registry, steps: &[Step], shell: &mut Shell) -> Result<(), End> {
    for (done, Step { method, path, body }) in (0..).zip(steps) {
        shell.progress(done, steps.len() as u64, "changes");
        // A request that was sent twice may find nothing left to delete.
        if let Err(error) = target.call(method, path, body.as_ref()).await
            && !(*method == "DELETE" && error.status == Some(404))
        {
            return Err(unfinished(&format!("{method} {path}: {error}")));
        }
    }
    Ok(())
}

fn unfinished(reason: &str) -> End {
    End::failed(format!("A request to the new registry failed: {}\n{UNFINISHED}", printable(reason)))
}

fn failure(which: &str, error: &RegistryError) -> End {
    End::failed(printable(&format!("Cannot read the {which} registry: {error}")))
}

fn report(title: &str, lines: Vec<String>) -> String {
    section(title, lines.iter().map(String::as_str).map(printable)).join("\n")
}
