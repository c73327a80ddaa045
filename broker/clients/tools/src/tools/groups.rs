//! `kafka-groups.sh` (`org.apache.kafka.tools.GroupsCommand`).

use kafka_protocol::messages::list_groups_response::ListedGroup;
use milena_client::groups::{GROUP_TYPES, list};

use crate::{
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value},
    shell::{End, Shell},
};

pub(super) const OPTIONS: [Opt; 8] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    flag(&["list"], "List the groups."),
    value(&["group-type"], "type", "Only groups of this type: classic, consumer, share or streams."),
    value(&["protocol"], "protocol", "Only groups with this protocol type."),
    flag(
        &["consumer"],
        "Only consumer groups (classic or consumer protocol), including groups that only commit offsets.",
    ),
    flag(&["share"], "Only share groups."),
    flag(&["streams"], "Only streams groups."),
];

/// Options that choose groups; only `group-type` and `protocol` go together.
const FILTERS: [&str; 5] = ["consumer", "share", "streams", "group-type", "protocol"];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let options = Options::parse("This tool helps to list groups of all types.", &OPTIONS, arguments)?;
    if !options.has("list") {
        return Err(options.usage("Command must include exactly one action: --list."));
    }
    let wanted = Wanted::read(&options)?;
    let mut client = shell.client(&options)?;
    let groups = client.operation("listGroups", async |client| list(client, &[], &[]).await).await;
    let groups =
        groups.map_err(|error| End::failed_aloud(format!("Error while executing groups command : {error}")))?;
    shell.say(table(groups.iter().filter(|group| wanted.includes(group))));
    Ok(())
}

#[derive(Debug, Default)]
struct Wanted<'a> {
    kind: Option<&'a str>,
    protocol: Option<&'a str>,
    consumers: bool,
}

impl<'a> Wanted<'a> {
    fn read(options: &'a Options) -> Result<Self, End> {
        for used in &FILTERS[..3] {
            let others: Vec<&str> = FILTERS.into_iter().filter(|other| other != used).collect();
            options.excludes(used, &others)?;
        }
        let named = |name: &str| GROUP_TYPES.into_iter().find(|kind| kind.eq_ignore_ascii_case(name));
        let kind = match options.value("group-type")? {
            Some(name) => Some(named(name).ok_or_else(|| End::failed("--group-type must be a valid group type."))?),
            None => ["share", "streams"].into_iter().find(|name| options.has(name)).and_then(named),
        };
        Ok(Self { kind, protocol: options.value("protocol")?, consumers: options.has("consumer") })
    }

    fn includes(&self, group: &ListedGroup) -> bool {
        let protocol = &*group.protocol_type;
        let is = |kind: &str| group.group_type.eq_ignore_ascii_case(kind);
        self.kind.is_none_or(is)
            && self.protocol.is_none_or(|wanted| wanted == protocol)
            && (!self.consumers || protocol == "consumer" || protocol.is_empty() || is("consumer"))
    }
}

fn table<'a>(groups: impl Iterator<Item = &'a ListedGroup>) -> String {
    let kind = |group: &ListedGroup| GROUP_TYPES.into_iter().find(|kind| group.group_type.eq_ignore_ascii_case(kind));
    let rows = groups.map(|group| [&*group.group_id, kind(group).unwrap_or_default(), &*group.protocol_type]);
    let rows: Vec<[&str; 3]> = rows.collect();
    let width = rows.iter().flatten().map(|text| text.chars().count()).max().unwrap_or(0).max(20);
    let mut lines = vec![format!("{:<width$} {:<width$} {:<width$}", "GROUP", "TYPE", "PROTOCOL")];
    lines.extend(rows.iter().map(|row| row.map(|text| format!("{text:<width$} ")).concat()));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_client::text;

    #[test]
    fn filters_choose_by_type_and_protocol() {
        let group = |kind: &str, protocol: &str| {
            ListedGroup::default().with_group_type(text(kind)).with_protocol_type(text(protocol))
        };
        let groups =
            [group("classic", ""), group("classic", "connect"), group("consumer", "consumer"), group("share", "share")];
        let shown = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let options = Options::parse("", &OPTIONS, &words).unwrap();
            let wanted = Wanted::read(&options).unwrap();
            let shown = groups.iter().enumerate().filter(|(_, group)| wanted.includes(group));
            shown.map(|(index, _)| index.to_string()).collect::<String>()
        };
        assert_eq!(shown("--list"), "0123");
        assert_eq!(shown("--consumer"), "02");
        assert_eq!(shown("--share"), "3");
        assert_eq!(shown("--group-type Classic"), "01");
        assert_eq!(shown("--protocol connect"), "1");
    }

    #[test]
    fn columns_are_equally_wide() {
        let group = ListedGroup::default().with_group_id(text("a").into()).with_group_type(text("classic"));
        let lines = table([group].iter());
        assert_eq!(lines.lines().next().unwrap(), "GROUP                TYPE                 PROTOCOL            ");
        assert_eq!(lines.lines().nth(1).unwrap(), "a                    Classic                                   ");
    }
}
