//! The release and configuration that a node reports whenever it connects, and the reports of other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use milena_metadata::authorizer::Authorizer;
use milena_metadata::image::{MILENA_VERSION, MILENA_VERSION_MAX};
use milena_metadata::upgrade::MILENA_VERSION_MIN;
use milena_protocol::{Timestamp, principal::Principal};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    access::HANDSHAKE_BYTES_MAX,
    fields::{get_flag, get_text, put_flag, put_text, rest},
    older_nodes,
    quorum_fields::{get_endpoints, put_endpoints},
};
use crate::{
    config::ControllerConfig,
    endpoints::Endpoints,
    log::frame::{get_option, get_vec, put_option, put_vec},
};

/// Maximum nodes that are remembered. A caller can claim any `node.id`.
const NODES_MAX: usize = 10_000;

/// The release and the configuration of a node. A node that sends none has the default, and is too old.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Profile {
    /// The lowest and the highest level of `milena.version` that it supports.
    pub(crate) levels: (i16, i16),
    /// Whether it has the controller role, and so a listener for other nodes.
    pub(crate) is_controller: bool,
    /// The ids in its `controller.quorum.voters`.
    pub(crate) voters: BTreeSet<i32>,
    /// Where a controller listens. The metadata log does not say this of an observer.
    pub(crate) endpoints: Endpoints,
    /// The authorizer of a controller. It follows the flags.
    pub(crate) authorizer: Option<Arc<Authorizer>>,
    /// Its wall clock when it sent the greeting. It follows the authorizer.
    pub(crate) sent_at: Option<Timestamp>,
}

impl Profile {
    pub(super) fn of(config: &ControllerConfig) -> Self {
        let voters = config.voters.iter().map(|voter| voter.node_id).collect();
        let endpoints = if config.is_controller { config.endpoints.clone() } else { Endpoints::default() };
        Self {
            levels: (0, MILENA_VERSION_MAX),
            is_controller: config.is_controller,
            voters,
            endpoints,
            authorizer: config.listeners.iter().find_map(|listener| listener.access.authorizer.clone()),
            sent_at: None,
        }
    }

    /// Whether the node supports no level at which this release works.
    pub(crate) fn is_too_old(&self) -> bool {
        self.levels.1 < MILENA_VERSION_MIN
    }

    /// Why the node cannot take part in a cluster at this level of `milena.version`.
    pub(super) fn lacks(&self, node_id: i32, level: i16) -> Option<String> {
        if self.is_too_old() && level < MILENA_VERSION_MIN {
            return Some(older_nodes::explain(&[node_id].into()));
        }

        let (min, max) = self.levels;
        let advice = if level > max {
            "Upgrade that node"
        } else {
            "First run an earlier Milena release, and raise the feature level with kafka-features.sh"
        };
        (!(min..=max).contains(&level)).then(|| {
            format!(
                "the cluster uses the feature {MILENA_VERSION} at level {level}, but node {node_id} supports only the \
                 levels {min} to {max}. {advice}"
            )
        })
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_option(out, Some(self), |out, profile| {
            out.put_i16(profile.levels.0);
            out.put_i16(profile.levels.1);
            put_flag(out, profile.is_controller);
            put_vec(out, &Vec::from_iter(&profile.voters), |out, id| out.put_i32(**id));
            if profile.is_controller {
                put_endpoints(out, &profile.endpoints);
            }
            // This node reads reports of progress.
            put_flag(out, true);
        });
    }

    pub(super) fn get(body: &mut Bytes) -> Option<Self> {
        let said = get_option(body, |body| {
            let (levels, is_controller) = ((body.try_get_i16().ok()?, body.try_get_i16().ok()?), get_flag(body)?);
            let voters = get_vec(body, |body| body.try_get_i32().ok())?.into_iter().collect();
            let endpoints = if is_controller { get_endpoints(body)? } else { Endpoints::default() };
            let _reads_progress = get_flag(rest(body))?;
            Some(Self { levels, is_controller, voters, endpoints, ..Self::default() })
        });
        Some(said?.unwrap_or_default())
    }

    /// Writes the flags, the authorizer and the time at the end of a greeting.
    pub(super) fn put_flags(&self, out: &mut BytesMut) {
        // This node supports share groups, and the levels of Kafka 4.4. Releases with level 9 check both flags.
        put_flag(out, true);
        put_flag(out, true);
        put_option(out, self.authorizer.as_deref(), put_authorizer);
        put_option(out, self.sent_at.as_ref(), |out, time| out.put_i64(*time));
    }

    /// Reads the flags, the authorizer and the time at the end of a greeting.
    pub(super) fn with_flags(self, body: &mut Bytes) -> Option<Self> {
        let _flags = (get_flag(rest(body))?, get_flag(rest(body))?);
        let authorizer = get_option(rest(body), get_authorizer)?.map(Arc::new);
        let sent_at = get_option(rest(body), |body| body.try_get_i64().ok())?;
        Some(Self { authorizer, sent_at, ..self })
    }
}

/// Leaves out the super users that do not fit into a greeting. They only lose rights by that.
fn put_authorizer(out: &mut BytesMut, authorizer: &Authorizer) {
    let mut bytes = 0;
    let fitting = authorizer.super_users.iter().take_while(|user| {
        bytes += size_of::<u32>() + user.as_str().len();
        bytes <= HANDSHAKE_BYTES_MAX / 2
    });
    put_vec(out, &fitting.collect::<Vec<_>>(), |out, user| put_text(out, user.as_str()));
    put_flag(out, authorizer.allow_everyone_if_no_acl_found);
}

fn get_authorizer(body: &mut Bytes) -> Option<Authorizer> {
    let super_users = get_vec(body, |body| Principal::parse(&get_text(body)?))?.into_iter().collect();
    Some(Authorizer { super_users, allow_everyone_if_no_acl_found: get_flag(body)? })
}

/// The last profile of each node that this process has talked to, and when it arrived.
#[derive(Debug, Default)]
pub(crate) struct Profiles(Mutex<BTreeMap<i32, (Profile, Instant)>>);

impl Profiles {
    /// Whether this node has talked to any other Milena since its start.
    pub(super) fn has_any(&self) -> bool {
        !self.0.lock().is_empty()
    }

    pub(super) fn note(&self, node_id: i32, profile: &Profile) {
        let mut profiles = self.0.lock();
        if profiles.len() < NODES_MAX || profiles.contains_key(&node_id) {
            profiles.insert(node_id, (profile.clone(), Instant::now()));
        }
    }

    pub(crate) fn of(&self, node_id: i32) -> Option<Profile> {
        self.0.lock().get(&node_id).map(|(profile, _)| profile.clone())
    }

    /// The present time by the most advanced clock of the controllers other than `me`.
    pub(crate) fn time_of_controllers(&self, me: i32) -> Option<Timestamp> {
        let profiles = self.0.lock();
        let others = profiles.iter().filter(|(id, (profile, _))| **id != me && profile.is_controller);
        let time = |(profile, arrived): &(Profile, Instant)| {
            Some(profile.sent_at?.saturating_add(arrived.elapsed().as_millis() as i64))
        };
        others.filter_map(|(_, noted)| time(noted)).max()
    }

    /// The authorizer of the `leader`, or else that of any other controller.
    pub(crate) fn authorizer(&self, leader: Option<i32>) -> Option<Arc<Authorizer>> {
        let profiles = self.0.lock();
        let of_leader = leader.and_then(|id| profiles.get(&id));
        of_leader.into_iter().chain(profiles.values()).find_map(|(profile, _)| profile.authorizer.clone())
    }
}
