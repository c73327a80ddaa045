//! `kafka-consumer-groups.sh --reset-offsets`.

use std::collections::BTreeSet;

use milena_client::Client;

use super::{KIND, failed};
use crate::{
    group_tools::{
        self,
        reset::{self, Offsets, Reset, ResetTarget, TARGET_OPTIONS},
    },
    offsets_file::Plan,
    options::Options,
    shell::{End, Shell},
};

pub(super) async fn run(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    if options.has("execute") && options.has("dry-run") {
        return Err(options.usage(reset::EXECUTE_AND_DRY_RUN));
    }
    reset::check_target_options(options, &TARGET_OPTIONS)?;
    if !options.has("execute") && !options.has("dry-run") {
        shell.complain(
            "WARN: No action will be performed as the --execute option is missing. Add --dry-run to confirm that you \
             want a dry run.",
        );
    }

    let groups = group_tools::chosen(client, KIND, options).await?;
    let reset = Reset { kind: KIND, options, target: reset::reset_target(options, &TARGET_OPTIONS, &groups)? };
    let mut plan = Plan::new();
    for group in groups {
        let is_inactive = reset.is_inactive(client, &group, shell).await?;
        let offsets = if is_inactive { reset_group(client, &reset, &group, shell).await? } else { Offsets::new() };
        plan.insert(group, offsets);
    }

    if options.has("export") {
        reset::export(&plan, options, shell);
    } else {
        shell.say(reset::table(&plan));
    }
    Ok(())
}

async fn reset_group(client: &mut Client, reset: &Reset<'_>, group: &str, shell: &mut Shell) -> Result<Offsets, End> {
    if matches!(reset.target, ResetTarget::These(_)) {
        return reset.apply(client, group, BTreeSet::new(), &Offsets::new(), shell).await;
    }

    let (present, topics) = (reset::committed(client, group).await.map_err(failed)?, reset.options.values("topic"));
    let wanted = if reset.options.has("all-topics") {
        present.keys().cloned().collect()
    } else if topics.is_empty() {
        return Err(reset.options.usage("One of the reset scopes should be defined: --all-topics, --topic."));
    } else {
        reset::partitions(client, &topics).await.map_err(failed)?
    };
    reset.apply(client, group, wanted, &present, shell).await
}
