//! Streams groups (KIP-1071): StreamsGroupHeartbeat (key 88), StreamsGroupDescribe (89) and
//! StreamsGroupTopologyDescriptionUpdate (93).

pub(crate) mod members;
pub(crate) mod restarts;
pub(crate) mod topologies;

use milena_protocol::messages::streams_group::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, TaskIds,
};
use uuid::Uuid;

use super::groups::{settings::configure_group, until_coordinated};
use crate::{
    Outcome,
    context::Context,
    debug_json::to_json,
    raw::streams::{streams_describe, streams_heartbeat, streams_join},
};

/// Creates a topic, and prepares a group with the same name.
pub(crate) fn streams_source(
    context: &Context<'_>,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> Outcome<Uuid> {
    let id = context.create_topic(name, partitions, &[])?;
    until_coordinated(context, name)?;
    configure_group(context, name, configs)?;
    Ok(id)
}

/// Records what StreamsGroupDescribe says of a group.
pub(crate) fn record_streams_group(context: &mut Context<'_>, step: &str, group: &str) -> Outcome {
    let response = context.demand(0, &streams_describe(&[group]))?;
    context.record(step, to_json(&response));
    Ok(())
}

/// A member of a streams group as it sees itself.
pub(crate) struct StreamThread {
    group: &'static str,
    member: &'static str,
    /// Of its heartbeats.
    version: i16,
    epoch: i32,
    endpoints_epoch: i32,
    active: Vec<TaskIds>,
    standby: Vec<TaskIds>,
}

impl StreamThread {
    fn new(group: &'static str, member: &'static str) -> Self {
        Self { group, member, version: 0, epoch: 0, endpoints_epoch: 0, active: Vec::new(), standby: Vec::new() }
    }

    fn joining(&self, topology: &[Subtopology]) -> StreamsGroupHeartbeatRequest {
        streams_join(self.group, self.member, topology)
    }

    /// A heartbeat without news.
    fn beating(&self) -> StreamsGroupHeartbeatRequest {
        let request = streams_heartbeat(self.group, self.member, self.epoch);
        StreamsGroupHeartbeatRequest { endpoint_information_epoch: self.endpoints_epoch, ..request }
    }

    /// A heartbeat that names the tasks of the last assignment.
    fn owning(&self) -> StreamsGroupHeartbeatRequest {
        StreamsGroupHeartbeatRequest {
            active_tasks: Some(self.active.clone()),
            standby_tasks: Some(self.standby.clone()),
            warmup_tasks: Some(Vec::new()),
            ..self.beating()
        }
    }

    fn join(&mut self, context: &mut Context<'_>, step: &str, topology: &[Subtopology]) -> Outcome {
        self.say(context, step, &self.joining(topology))
    }

    fn own(&mut self, context: &mut Context<'_>, step: &str) -> Outcome {
        self.say(context, step, &self.owning())
    }

    fn leave(&mut self, context: &mut Context<'_>, step: &str) -> Outcome {
        self.say(context, step, &streams_heartbeat(self.group, self.member, -1))
    }

    /// Sends a heartbeat, records the answer and acts on it.
    fn say(&mut self, context: &mut Context<'_>, step: &str, request: &StreamsGroupHeartbeatRequest) -> Outcome {
        let response = self.send(context, request)?;
        context.record(step, to_json(&response));
        Ok(())
    }

    /// Sends a heartbeat and acts on the answer.
    fn send(
        &mut self,
        context: &Context<'_>,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Outcome<StreamsGroupHeartbeatResponse> {
        let response = context.demand(self.version, request)?;
        if response.error_code == 0 {
            (self.epoch, self.endpoints_epoch) = (response.member_epoch, response.endpoint_information_epoch);
        }
        if let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) {
            (self.active, self.standby) = (active.clone(), standby.clone());
        }
        Ok(response)
    }
}
