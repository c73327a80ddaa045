//! `kafka-streams-groups.sh --describe --topology`. Only Apache Kafka with a plug-in stores descriptions (KIP-1331).
//!
//! Source: `TopologyDescriptionFormatter`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    sync::Arc,
};

use milena_client::{Client, streams_groups};
use milena_protocol::messages::streams_group::{
    DescribedGroup, TopologyDescription, TopologyDescriptionNode, description_status,
};

use super::{KIND, failed};
use crate::{
    group_tools::{self, error_text},
    options::Options,
    shell::{End, Shell},
};

const SOURCE: i8 = 1;
const PROCESSOR: i8 = 2;
const SINK: i8 = 3;

/// Prints the topology of each group. Fails at the end if a group has no description.
pub(super) async fn run(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let mut is_complete = true;
    for id in group_tools::chosen(client, KIND, options).await? {
        let group = client
            .operation("describeStreamsGroups", async |client| streams_groups::describe_topology(client, &id).await)
            .await;
        let text = text_of(&group.map_err(failed)?.described);
        is_complete &= text.is_ok();
        shell.say(text.unwrap_or_else(|reason| error_text(&reason)));
    }
    if is_complete { Ok(()) } else { Err(End::failed("")) }
}

/// The group's topology, or the reason why there is none.
fn text_of(group: &DescribedGroup) -> Result<String, String> {
    let id = &group.group_id;
    match (group.topology_description_status, &group.topology_description) {
        (description_status::AVAILABLE, Some(description)) => formatted(description),
        (description_status::AVAILABLE, None) => {
            Err("Topology description is missing despite status AVAILABLE".to_owned())
        }
        (description_status::NOT_STORED, _) => {
            Err(format!("No topology description is stored for streams group '{id}'."))
        }
        (description_status::ERROR, _) => Err(format!(
            "The broker failed to fetch the topology description for streams group '{id}'. See the broker logs for details."
        )),
        (description_status::NOT_REQUESTED, _) => {
            Err(format!("No topology description is available for streams group '{id}' (status: NOT_REQUESTED)."))
        }
        (status, _) => Err(format!("Unknown topology description status {status}")),
    }
}

fn formatted(description: &TopologyDescription) -> Result<String, String> {
    let mut sections = Vec::new();
    for part in &description.subtopologies {
        let id = &part.subtopology_id;
        sections.push((id.parse::<usize>().ok(), format!("   Sub-topology: {id}\n{}\n", nodes(&part.nodes)?)));
    }

    // Kafka Streams numbers subtopologies and global stores together, but does not send the numbers of the stores.
    let taken: BTreeSet<usize> = sections.iter().filter_map(|(id, _)| *id).collect();
    for (store, id) in description.global_stores.iter().zip((0..).filter(|id| !taken.contains(id))) {
        let lines = nodes(&[store.source.clone(), store.processor.clone()])?;
        sections
            .push((Some(id), format!("   Sub-topology: {id} for global store (will not generate tasks)\n{lines}\n")));
    }

    sections.sort_by_key(|(id, _)| *id);
    Ok(format!("Topologies:\n{}", sections.into_iter().map(|(_, text)| text).collect::<String>()))
}

/// The lines for the nodes of one subtopology.
fn nodes(all: &[TopologyDescriptionNode]) -> Result<String, String> {
    let mut predecessors: BTreeMap<&str, Vec<Arc<str>>> = BTreeMap::new();
    for node in all {
        for successor in &node.successors {
            predecessors.entry(successor).or_default().push(Arc::clone(&node.name));
        }
    }

    let neighbours = |names: &[Arc<str>]| if names.is_empty() { "none".to_owned() } else { sorted(names) };
    let mut text = String::new();
    for node in all {
        let (name, after) = (&*node.name, neighbours(&node.successors));
        let before = neighbours(predecessors.get(name).map_or(&[][..], Vec::as_slice));
        let lines = match node.node_type {
            SOURCE => format!("Source: {name} (topics: [{}])\n      --> {after}", sorted(&node.source_topics)),
            PROCESSOR => {
                format!("Processor: {name} (stores: [{}])\n      --> {after}\n      <-- {before}", sorted(&node.stores))
            }
            SINK => {
                format!("Sink: {name} (topic: {})\n      <-- {before}", node.sink_topic.as_deref().unwrap_or("null"))
            }
            other => return Err(format!("Unknown topology node type: {other}")),
        };
        let _ = writeln!(text, "    {lines}");
    }
    Ok(text)
}

fn sorted(names: &[Arc<str>]) -> String {
    let names: BTreeSet<&str> = names.iter().map(|name| &**name).collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use milena_protocol::messages::streams_group::{TopologyDescriptionGlobalStore, TopologyDescriptionSubtopology};

    use super::*;

    fn node(name: &str, node_type: i8, successors: &[&str]) -> TopologyDescriptionNode {
        TopologyDescriptionNode {
            name: name.into(),
            node_type,
            source_topics: vec!["b".into(), "a".into()],
            successors: successors.iter().map(|&name| name.into()).collect(),
            ..TopologyDescriptionNode::default()
        }
    }

    fn store() -> TopologyDescriptionGlobalStore {
        TopologyDescriptionGlobalStore {
            source: node("all", SOURCE, &["keep"]),
            processor: node("keep", PROCESSOR, &[]),
        }
    }

    #[test]
    fn global_stores_get_the_numbers_that_no_subtopology_has() {
        let part = |id: &str| TopologyDescriptionSubtopology { subtopology_id: id.into(), nodes: Vec::new() };
        let description =
            TopologyDescription { subtopologies: vec![part("1"), part("2")], global_stores: vec![store(), store()] };
        let text = formatted(&description).unwrap();
        let headings = text.lines().filter_map(|line| line.strip_prefix("   Sub-topology: ")?.split(" (").next());
        assert_eq!(headings.collect::<Vec<_>>(), ["0 for global store", "1", "2", "3 for global store"]);
    }

    #[test]
    fn a_description_is_printed_with_the_predecessors_of_its_nodes() {
        let nodes = vec![node("in", SOURCE, &["out"]), node("out", SINK, &[])];
        let subtopologies = vec![TopologyDescriptionSubtopology { subtopology_id: "0".into(), nodes }];
        let expected = [
            "Topologies:",
            "   Sub-topology: 0",
            "    Source: in (topics: [a, b])",
            "      --> out",
            "    Sink: out (topic: null)",
            "      <-- in",
            "",
            "   Sub-topology: 1 for global store (will not generate tasks)",
            "    Source: all (topics: [a, b])",
            "      --> keep",
            "    Processor: keep (stores: [])",
            "      --> none",
            "      <-- all",
            "\n",
        ];
        assert_eq!(
            formatted(&TopologyDescription { subtopologies, global_stores: vec![store()] }),
            Ok(expected.join("\n"))
        );
    }
}
