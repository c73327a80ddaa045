//! Describes streams groups (KIP-1071). For their offsets, see [`groups`](crate::groups).

use std::collections::BTreeSet;

use milena_protocol::messages::streams_group::{
    DescribedGroup, DescribedMember, DescribedSubtopology, StreamsGroupDescribeRequest, TaskIds,
};

use crate::{
    client::{Client, Coordinated, Error, ResponseError, To, TopicPartition, check_text},
    groups::{Epochs, Group, Member},
};

/// A streams group with its topology.
#[derive(Debug, Clone)]
pub struct StreamsGroup {
    /// The coordinator's node id.
    pub coordinator: i32,
    /// The coordinator's response.
    pub described: DescribedGroup,
}

/// Describes a streams group.
pub async fn describe(client: &mut Client, id: &str) -> Result<StreamsGroup, Error> {
    send_request(client, id, StreamsGroupDescribeRequest::default()).await
}

/// Like [`describe`], but also requests the stored description of the topology. A broker that has only version 0 omits
/// it.
pub async fn describe_topology(client: &mut Client, id: &str) -> Result<StreamsGroup, Error> {
    let request = StreamsGroupDescribeRequest { include_topology_description: true, ..Default::default() };
    send_request(client, id, request).await
}

async fn send_request(
    client: &mut Client,
    id: &str,
    mut request: StreamsGroupDescribeRequest,
) -> Result<StreamsGroup, Error> {
    let coordinator = client.coordinator(Coordinated::Group, id).await?;
    request.group_ids.push(id.into());
    let response = client.call(To::Node(coordinator), |_| request).await?;
    let described =
        response.groups.into_iter().next().ok_or_else(|| Error::new(ResponseError::GroupIdNotFound, None))?;
    check_text(described.error_code, described.error_message.as_deref())?;
    Ok(StreamsGroup { coordinator, described })
}

impl StreamsGroup {
    /// The topics that the application reads and does not own.
    pub fn input_topics(&self) -> BTreeSet<&str> {
        self.subtopologies().flat_map(|it| &it.source_topics).map(|name| &**name).collect()
    }

    /// The topics for which the application commits offsets: its input topics and its repartition topics.
    pub fn consumed_topics(&self) -> BTreeSet<&str> {
        self.subtopologies().flat_map(consumed_by).collect()
    }

    /// The repartition and changelog topics. An input topic that serves as a changelog is not among them.
    pub fn internal_topics(&self) -> BTreeSet<&str> {
        let topics =
            self.subtopologies().flat_map(|it| it.repartition_source_topics.iter().chain(&it.state_changelog_topics));
        &topics.map(|topic| &*topic.name).collect::<BTreeSet<_>>() - &self.input_topics()
    }

    /// The group in the form of a consumer group: a member owns the partitions that its active tasks read.
    pub fn to_group(&self) -> Group {
        let names = |tasks: &[TaskIds]| {
            let names =
                tasks.iter().flat_map(|it| it.partitions.iter().map(|index| format!("{}_{index}", it.subtopology_id)));
            names.collect::<Vec<_>>()
        };
        let member = |member: &DescribedMember| Member {
            topics: Vec::new(),
            id: member.member_id.to_string(),
            instance_id: member.instance_id.as_deref().map(str::to_owned),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            partitions: self.partitions_of(&member.assignment.active_tasks),
            target: Some((member.member_epoch, self.partitions_of(&member.target_assignment.active_tasks))),
            is_upgraded: Some(!member.is_classic),
            active_tasks: names(&member.assignment.active_tasks),
            standby_tasks: names(&member.assignment.standby_tasks),
        };

        let group = &self.described;
        Group {
            id: group.group_id.to_string(),
            coordinator: self.coordinator,
            state: group.group_state.to_string(),
            assignor: group.assignor_name.as_deref().unwrap_or_default().to_owned(),
            epochs: Some(Epochs { group: group.group_epoch, target_assignment: group.assignment_epoch }),
            members: group.members.iter().map(member).collect(),
        }
    }

    fn partitions_of(&self, tasks: &[TaskIds]) -> Vec<TopicPartition> {
        let mut partitions = Vec::new();
        for tasks in tasks {
            let Some(part) = self.subtopologies().find(|it| it.subtopology_id == tasks.subtopology_id) else {
                continue;
            };
            for topic in consumed_by(part) {
                partitions.extend(tasks.partitions.iter().map(|index| TopicPartition::new(topic, *index)));
            }
        }
        partitions
    }

    fn subtopologies(&self) -> impl Iterator<Item = &DescribedSubtopology> {
        self.described.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten())
    }
}

fn consumed_by(part: &DescribedSubtopology) -> impl Iterator<Item = &str> {
    part.source_topics.iter().chain(part.repartition_source_topics.iter().map(|it| &it.name)).map(|name| &**name)
}

#[cfg(test)]
mod tests {
    use milena_protocol::messages::streams_group::{Assignment, DescribedTopology, TopicInfo};

    use super::*;

    #[test]
    fn the_topology_gives_the_internal_topics_and_the_partitions_of_active_tasks() {
        let topic = |name: &str| TopicInfo { name: name.into(), ..TopicInfo::default() };
        let subtopology = DescribedSubtopology {
            subtopology_id: "7".into(),
            source_topics: vec!["table".into()],
            repartition_source_topics: vec![topic("a-repartition")],
            state_changelog_topics: vec![topic("table"), topic("a-changelog")],
            ..DescribedSubtopology::default()
        };
        let task = |index| vec![TaskIds { subtopology_id: "7".into(), partitions: vec![index] }];
        let assignment = Assignment { active_tasks: task(1), standby_tasks: task(0), ..Assignment::default() };
        let described = DescribedGroup {
            topology: Some(DescribedTopology { epoch: 0, subtopologies: Some(vec![subtopology]) }),
            members: vec![DescribedMember { assignment, ..DescribedMember::default() }],
            ..DescribedGroup::default()
        };

        let group = StreamsGroup { coordinator: 1, described };
        assert_eq!(group.internal_topics(), ["a-changelog", "a-repartition"].into());
        assert_eq!(group.consumed_topics(), ["a-repartition", "table"].into());
        let member = group.to_group().members.remove(0);
        assert_eq!(member.partitions, [TopicPartition::new("table", 1), TopicPartition::new("a-repartition", 1)]);
        assert_eq!([member.active_tasks, member.standby_tasks], [["7_1"], ["7_0"]]);
    }
}
