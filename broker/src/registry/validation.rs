//! Tells the handler of Produce whether records may name a schema, from the registry's copy of its topic.
//!
//! A schema is refused only after a read to the end of the topic, because another node may just have registered it.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use milena_metadata::topic_config::RequiredSubject;
use milena_registry::{Image, Level, Unregistered};
use milena_server::node::Node;
use milena_server::schema_checks::{Question, SchemaId, Verdicts};
use milena_system::memory_of_this_process;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{sleep, timeout};

use super::LOGGER;
use super::memory::Budget;
use super::store::{FOLLOW_EVERY, Store};

/// How long a batch waits for a read of the topic. The other requests of its connection wait too.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two reads after a failure.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The deepest schema needs a large stack.
const STACK_BYTES: usize = 8 << 20;

/// Responds to questions on the registry's thread.
pub(super) struct Validator {
    node: Arc<Node>,
    store: Rc<Store>,
    /// Why the topic cannot be read. No batch waits for a read meanwhile, so that the error of one batch reaches the
    /// batches behind it.
    failure: RefCell<Option<String>>,
}

impl Validator {
    pub(super) fn new(node: &Arc<Node>, store: &Rc<Store>) -> Rc<Self> {
        Rc::new(Self { node: Arc::clone(node), store: Rc::clone(store), failure: RefCell::default() })
    }

    /// Responds to all questions. It ends with the thread.
    pub(super) async fn run(self: Rc<Self>, mut questions: mpsc::Receiver<Question>) {
        while let Some(question) = questions.recv().await {
            spawn_local(Rc::clone(&self).respond(question));
        }
    }

    async fn respond(self: Rc<Self>, Question { schemas, reply }: Question) {
        let verdicts = match self.decide(&schemas) {
            Ok(reasons) if reasons.iter().all(Option::is_none) => Ok(reasons),
            _ => self.catch_up().await.and_then(|()| self.decide(&schemas)),
        };
        // The producer may have disconnected.
        _ = reply.send(verdicts);
    }

    /// Decides with the copy as it is, and remembers the schemas that pass.
    fn decide(&self, schemas: &[(RequiredSubject, SchemaId)]) -> Verdicts {
        let decide_one = |image: &Image, (subject, id): &(RequiredSubject, SchemaId)| {
            let verdict = match subject {
                RequiredSubject::Named(name) => image.check_subject(*id, name),
                RequiredSubject::RecordNameAfter(prefix) => image.check_record_subject(*id, prefix),
            };
            match verdict {
                Ok(()) => {
                    self.node.schema_checks.remember(subject, *id);
                    Ok(None)
                }
                Err(Unregistered::Invalid(reason)) => Ok(Some(reason)),
                Err(Unregistered::Undecided(reason)) => Err(reason),
            }
        };
        let verdicts = self.store.with_loaded(|image| schemas.iter().map(|schema| decide_one(image, schema)).collect());
        verdicts.unwrap_or_else(|| Err("the schema registry is still reading its topic".to_owned()))
    }

    /// Reads to the end of the topic. After a failure, a task retries until a read succeeds.
    async fn catch_up(self: &Rc<Self>) -> Result<(), String> {
        self.failure.borrow().clone().map_or(Ok(()), Err)?;
        let reason = match timeout(READ_TIMEOUT, self.store.catch_up()).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(failure)) => failure.message,
            Err(_) => {
                format!("the topic {} could not be read within {READ_TIMEOUT:?}", self.node.config.schema_topic())
            }
        };
        if self.failure.replace(Some(reason.clone())).is_none() {
            tracing::warn!(target: LOGGER, "Producers of new schema ids must retry until the schemas can be read: {reason}");
            spawn_local(Rc::clone(self).recover());
        }
        Err(reason)
    }

    async fn recover(self: Rc<Self>) {
        while let Err(failure) = self.store.catch_up().await {
            self.failure.replace(Some(failure.message));
            sleep(RETRY_PAUSE).await;
        }
        self.failure.take();
    }
}

/// Responds to the questions of a broker without the registry's port, until it is dropped. The first question starts a
/// thread with a copy of the topic.
pub(crate) async fn validate_without_port(node: Arc<Node>) {
    let Some(mut questions) = node.schema_checks.take_questions() else { return };
    let Some(first) = questions.recv().await else { return };
    let (_stop, stopped) = oneshot::channel::<()>();
    let broker_runtime = Handle::current();
    let (failed, failure) = oneshot::channel();
    let run = move || {
        let runtime = match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => return drop(failed.send(error)),
        };
        LocalSet::new().block_on(&runtime, async {
            let budget = Budget::of(memory_of_this_process());
            let store = Rc::new(Store::new(Arc::clone(&node), broker_runtime, Level::Backward, budget));
            let validator = Validator::new(&node, &store);
            spawn_local(Rc::clone(&validator).respond(first));
            spawn_local(validator.run(questions));
            spawn_local(notice_deletions(store));
            _ = stopped.await;
        });
    };
    let error: Option<io::Error> =
        match thread::Builder::new().name("schemas".to_owned()).stack_size(STACK_BYTES).spawn(run) {
            Ok(_) => failure.await.ok(),
            Err(error) => Some(error),
        };
    if let Some(error) = error {
        tracing::warn!(target: LOGGER, "This broker cannot check schema ids until it restarts, so their producers must retry: {error}");
    }
}

async fn notice_deletions(store: Rc<Store>) {
    loop {
        sleep(FOLLOW_EVERY).await;
        // A question reports a failure.
        _ = store.catch_up().await;
    }
}
