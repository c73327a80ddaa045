//! Simulated brokers, with which a small machine can load the controllers like a large cluster.
//!
//! A stand-in has a broker's connections to the controllers. It joins the quorum as an observer, registers, sends heartbeats, and
//! acknowledges the metadata log. It neither stores nor decodes that log, so it reports no logs and changes no ISR.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use kafka_protocol::{
    messages::{
        BrokerHeartbeatRequest, BrokerId, BrokerRegistrationRequest,
        broker_registration_request::{Feature, Listener},
    },
    protocol::StrBytes,
};
use milena_metadata::{Call, MetadataImage, image::registered_features};
use milena_storage::{
    disk::SimDisk,
    env::{Env, InlineThreads, ManualClock},
};
use parking_lot::Mutex;
use tokio::time::sleep;
use uuid::Uuid;

use crate::{
    changes::Published,
    config::{ControllerConfig, VoterAddress},
    joining::admission,
    log::frame::{LogId, Vote},
    node::NodeId,
    past::starts::Starts,
    peers::{
        Peers,
        answering::RequestHandler,
        greeting::Standing,
        message::{Appended, Request, Response, Role},
        operation::Encoded,
        pool::Pool,
        reversed,
    },
};

/// The defaults of a broker.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
const SESSION_TIMEOUT: Duration = Duration::from_secs(9);
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state that a stand-in has received. It survives a restart, as a broker's disk does.
#[derive(Debug, Clone, Copy, Default)]
pub struct Heard {
    /// The term of the active controller.
    pub term: u64,
    /// The first term that it has heard of.
    pub first_term: u64,
    /// The active controller.
    pub leader: Option<NodeId>,
    /// The number of entries in its metadata log.
    pub entries: u64,
    /// Whether the last heartbeat response since its start says that it is unfenced.
    pub is_unfenced: bool,
    broker_epoch: Option<i64>,
}

/// One broker, which may run several times.
#[derive(Debug)]
pub struct StandIn {
    config: ControllerConfig,
    /// The port that it registers. Nothing may listen there.
    port: u16,
    heard: Mutex<Heard>,
    pool: Mutex<Weak<Pool>>,
}

impl StandIn {
    /// A broker of the cluster with these controllers.
    pub fn new(id: i32, port: u16, voters: Vec<VoterAddress>) -> Arc<Self> {
        let config = ControllerConfig::new(id, Uuid::from_bytes(rand::random()), None, "/");
        let config = ControllerConfig { voters, is_controller: false, ..config };
        Arc::new(Self { config, port, heard: Mutex::default(), pool: Mutex::default() })
    }

    /// The state that it has received so far.
    pub fn heard(&self) -> Heard {
        *self.heard.lock()
    }

    /// Runs until it is dropped, which closes its connections. It registers as after a clean stop.
    pub async fn run(self: Arc<Self>) {
        let config = ControllerConfig { incarnation_id: Some(Uuid::from_bytes(rand::random())), ..self.config.clone() };
        let env = Env { clock: Arc::new(ManualClock::new(0)), disk_threads: Arc::new(InlineThreads), seed: 0 };
        let starts = Starts::open(&config, Arc::new(SimDisk::new(0)), &env).expect("there is no file to read");
        let peers = Peers::new(&config, Arc::new(Published::new(Arc::new(MetadataImage::empty()))), starts);
        let pool = Arc::new(Pool::new(Arc::clone(&peers)));
        *self.pool.lock() = Arc::downgrade(&pool);
        self.heard.lock().is_unfenced = false;

        let live = async {
            if self.heard().entries == 0 {
                admission::join(&peers, &pool, peers.me, Role::Observer).await;
            }
            let epoch = self.register(&config).await;
            loop {
                self.send_heartbeat(epoch).await;
                sleep(HEARTBEAT_INTERVAL).await;
            }
        };
        tokio::join!(reversed::serve(Arc::clone(&peers), Arc::clone(&self)), Box::pin(live));
    }

    /// Sends a request to the active controller. `None` if there is no response, or if this stand-in does not run.
    pub async fn call<R>(&self, call: impl Into<Call<R>>) -> Option<R> {
        self.call_within(call.into(), REQUEST_TIMEOUT).await
    }

    async fn call_within<R>(&self, Call { operation, reply, .. }: Call<R>, timeout: Duration) -> Option<R> {
        let (pool, leader) = (self.pool.lock().upgrade()?, self.heard().leader?);
        let request =
            Request::Submit { operation: Encoded::new(&operation).ok()?, timeout_ms: timeout.as_millis() as u32 };
        let Ok(Response::Submitted(Ok(submitted))) = pool.call(leader, &request, timeout).await else { return None };
        reply(submitted.response)
    }

    async fn register(&self, config: &ControllerConfig) -> i64 {
        let text = StrBytes::from_static_str;
        let listener =
            Listener::default().with_name(text("PLAINTEXT")).with_host(text("127.0.0.1")).with_port(self.port);
        let feature = |&(name, min, max): &(&'static str, i16, i16)| {
            Feature::default().with_name(text(name)).with_min_supported_version(min).with_max_supported_version(max)
        };
        let request = BrokerRegistrationRequest::default()
            .with_broker_id(BrokerId(config.node_id))
            .with_incarnation_id(config.incarnation_id.unwrap_or_default())
            .with_listeners(vec![listener])
            .with_features(registered_features().map(feature).collect())
            .with_log_dirs(vec![config.directory_id])
            .with_previous_broker_epoch(self.heard().broker_epoch.unwrap_or(-1));
        loop {
            if let Some(response) = self.call((4, request.clone())).await.filter(|response| response.error_code == 0) {
                self.heard.lock().broker_epoch = Some(response.broker_epoch);
                return response.broker_epoch;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn send_heartbeat(&self, epoch: i64) {
        let request = BrokerHeartbeatRequest::default()
            .with_broker_id(BrokerId(self.config.node_id))
            .with_broker_epoch(epoch)
            .with_current_metadata_offset(i64::MAX);
        let Some(response) = self.call_within((1, request).into(), SESSION_TIMEOUT).await else { return };
        self.heard.lock().is_unfenced = !response.is_fenced;
    }

    /// Records the leader's entries after `previous` up to `last`. Returns false if earlier entries are missing.
    fn follow(&self, vote: Vote, previous: Option<LogId>, last: Option<LogId>) -> bool {
        let count = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
        let mut heard = self.heard.lock();
        if heard.leader.is_none() {
            heard.first_term = vote.term;
        }
        if vote.term >= heard.term {
            (heard.term, heard.leader) = (vote.term, Some(vote.node));
        }
        let fits = count(previous) <= heard.entries;
        if fits {
            heard.entries = heard.entries.max(count(last));
        }
        fits
    }
}

impl RequestHandler for StandIn {
    fn standing(&self) -> Standing {
        Standing::Formed
    }

    async fn confirms_leadership(&self) -> bool {
        false
    }

    async fn handle(&self, request: Request, _: tokio::time::Instant) -> Response {
        match request {
            Request::Append { vote, previous, entries, .. } => {
                let fits = self.follow(vote, previous, entries.last().map(|entry| entry.id));
                Response::Append(if fits { Appended::All } else { Appended::Conflict })
            }
            Request::Snapshot { vote, last, .. } => {
                self.follow(vote, None, Some(last));
                Response::Snapshot { vote }
            }
            Request::Reach { .. } => Response::Reached,
            _ => Response::Refused("it is a stand-in".to_owned()),
        }
    }
}
