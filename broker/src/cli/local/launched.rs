//! The node's end of the [protocol](super::link) with its launcher.

use std::{
    fs::File,
    io::{self, Write as _},
    os::fd::AsFd as _,
    sync::{Arc, LazyLock, OnceLock},
    time::Duration,
};

use futures_util::future::BoxFuture;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_client::text;
use milena_metadata::scram::ScramMechanism;
use milena_server::{node::Node, server::interceptor};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    time::{sleep, timeout},
};

use super::{
    ORDER_TIMEOUT, POLL_INTERVAL, leaders,
    link::{FromNode, Order, Setup, ToNode, Topic, Waiting, line_of},
    members,
};
use crate::{
    cli::provision::{self, User},
    faults::Faults,
};

/// Shorter than the launcher's timeout, so that no work continues after a command has failed.
const WORK_TIMEOUT: Duration = ORDER_TIMEOUT.saturating_sub(Duration::from_secs(1));

static FAULTS: LazyLock<Faults> = LazyLock::new(|| Faults::new(claim));
static CLAIMS: Mutex<Waiting<Option<u64>>> = Mutex::new(Waiting::new());
/// The node and its runtime, once it has started.
static STARTED: OnceLock<(Arc<Node>, Handle)> = OnceLock::new();

/// Reads the launcher's first message, and follows its orders from now on. This process exits when the launcher exits,
/// for whatever reason.
pub(in crate::cli) fn follow_launcher() -> io::Result<Setup> {
    // A paused node would not read the socket.
    milena_system::end_with_parent();
    let mut first = String::new();
    io::stdin().read_line(&mut first)?;
    let setup: Setup = serde_json::from_str(&first)?;
    if let Some(rules) = &setup.rules {
        FAULTS.set_rules(rules.clone());
        interceptor::install(&*FAULTS);
    }

    let follow = || {
        for message in io::stdin().lines().map_while(|line| serde_json::from_str(&line.ok()?).ok()) {
            receive(message);
        }
        std::process::exit(1);
    };
    std::thread::Builder::new().name("launcher".to_owned()).spawn(follow)?;
    Ok(setup)
}

fn receive(message: ToNode) {
    let done = |id, result| send(&FromNode::Done { id, result });
    match message {
        ToNode::Fired { claim, rule, active } => {
            FAULTS.set_rules(active);
            CLAIMS.lock().respond(claim, rule);
        }
        // A node that is still starting also takes rules.
        ToNode::Order { id, order: Order::SetRules(rules) } => {
            FAULTS.set_rules(rules);
            done(id, Ok(0));
        }
        ToNode::Order { id, order: Order::ClearRules } => {
            FAULTS.clear();
            done(id, Ok(0));
        }
        ToNode::Order { id, order } => {
            let Some((node, runtime)) = STARTED.get() else { return done(id, Err("it is starting".to_owned())) };
            runtime.spawn(async move {
                let late = |_| Err(format!("the command has not taken effect in {} s", WORK_TIMEOUT.as_secs()));
                done(id, timeout(WORK_TIMEOUT, Box::pin(execute(node, order))).await.unwrap_or_else(late));
            });
        }
    }
}

async fn execute(node: &Node, order: Order) -> Result<i32, String> {
    match order {
        Order::SetRules(_) | Order::ClearRules => {}
        Order::Disconnect(client_id) => return Ok(FAULTS.disconnect(node, client_id.as_deref()).await as i32),
        Order::Expel { group, client_id } => return members::expel(node, &group, client_id.as_deref()).await,
        Order::Move { led, targets, running } => return leaders::move_to_one_of(node, &led, &targets, &running).await,
        Order::AwaitLeader(led, leader) => leaders::until_led_by(node, &led, leader).await,
        Order::AwaitStop(id) => {
            while node.image().brokers.is_unfenced(id) {
                sleep(POLL_INTERVAL).await;
            }
        }
    }
    Ok(0)
}

fn send(message: &FromNode) {
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.lock();
    // The launcher reads all the time. If it has exited, this process is about to exit too.
    _ = io::stdin()
        .as_fd()
        .try_clone_to_owned()
        .and_then(|socket| File::from(socket).write_all(line_of(message).as_bytes()));
}

fn claim(rules: Vec<u64>) -> BoxFuture<'static, Option<u64>> {
    let (id, fired) = CLAIMS.lock().add();
    send(&FromNode::Claim { id, rules });
    Box::pin(async { fired.await.ok().flatten() })
}

impl Setup {
    /// The credentials that must exist.
    pub(in crate::cli) fn scram_users(&self) -> Vec<(ScramMechanism, User)> {
        let users = self.users.iter().map(|(name, password)| User { name: name.clone(), password: password.clone() });
        users.flat_map(|user| [(ScramMechanism::Sha256, user.clone()), (ScramMechanism::Sha512, user)]).collect()
    }

    /// Prepares the cluster, and then reports to the launcher that this node has started.
    pub(in crate::cli) async fn complete(&self, node: &Arc<Node>) {
        STARTED.get_or_init(|| (Arc::clone(node), Handle::current()));
        send(&FromNode::Started(self.prepare(node).await));
    }

    /// Waits for the other brokers, creates the topics, and waits for their leaders.
    async fn prepare(&self, node: &Node) -> Result<(), String> {
        while node.image().brokers.alive().count() < self.brokers {
            sleep(POLL_INTERVAL).await;
        }

        let topics: Vec<_> = self.topics.iter().filter_map(creatable).collect();
        for topic in &topics {
            let refused = |reason| format!("the topic {} cannot be created: {reason}", topic.name.0);
            let replicas = provision::replicas_of(node, topic);
            if replicas > self.brokers {
                return Err(refused(format!("its replication factor needs {replicas} nodes")));
            }
            while !provision::try_to_create(node, topic).await.map_err(refused)? {
                sleep(POLL_INTERVAL).await;
            }
        }
        let has_leaders = |name: &str| {
            node.image().topics.by_name(name).is_some_and(|topic| topic.partitions.values().all(|it| it.has_leader()))
        };
        while !topics.iter().all(|topic| has_leaders(&topic.name)) {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn creatable(Topic { entry, configs }: &Topic) -> Option<CreatableTopic> {
    let mut topic = provision::topic(entry)?;
    for (key, value) in configs {
        topic.configs.push(CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
    }
    Some(topic)
}
