//! Asks the registry's copy of the schemas whether records may name a schema, and remembers the schemas that have passed.
//!
//! That copy lives on the registry's thread, which takes the [`Question`]s.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_metadata::topic_config::RequiredSubject;
pub use milena_schema::wire::SchemaId;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, oneshot};

/// Maximum questions that the registry's thread has not taken yet.
const QUESTIONS_MAX: usize = 1024;
/// Time limit for a response. The registry's thread gives up sooner, unless it is busy with a large schema.
const TIMEOUT: Duration = Duration::from_secs(10);

/// For each schema of a question, why records may not name it. The error says why the schemas cannot be read.
pub type Verdicts = Result<Vec<Option<String>>, String>;

/// The schemas of one batch that have not passed before.
#[derive(Debug)]
pub struct Question {
    /// Each schema, with the subject that must have it.
    pub schemas: Vec<(RequiredSubject, SchemaId)>,
    /// Takes the response.
    pub reply: oneshot::Sender<Verdicts>,
}

/// The connection between the handler of Produce and the registry's thread.
#[derive(Debug)]
pub struct SchemaChecks {
    /// Has at most one entry for each version or alias in the registry.
    passed: RwLock<BTreeMap<RequiredSubject, BTreeSet<SchemaId>>>,
    questions: mpsc::Sender<Question>,
    receiver: Mutex<Option<mpsc::Receiver<Question>>>,
}

impl Default for SchemaChecks {
    fn default() -> Self {
        let (questions, receiver) = mpsc::channel(QUESTIONS_MAX);
        Self { passed: RwLock::default(), questions, receiver: Mutex::new(Some(receiver)) }
    }
}

impl SchemaChecks {
    /// The questions. Only the first caller gets them.
    pub fn take_questions(&self) -> Option<mpsc::Receiver<Question>> {
        self.receiver.lock().take()
    }

    /// Lets a schema pass without a question, until [`SchemaChecks::forget`].
    pub fn remember(&self, subject: &RequiredSubject, id: SchemaId) {
        self.passed.write().entry(subject.clone()).or_default().insert(id);
    }

    /// Call this when the registry has changed, because a schema may have been deleted.
    pub fn forget(&self) {
        self.passed.write().clear();
    }

    pub(crate) fn has_passed(&self, subject: &RequiredSubject, id: SchemaId) -> bool {
        self.passed.read().get(subject).is_some_and(|ids| ids.contains(&id))
    }

    /// Cancel-safe.
    pub(crate) async fn ask(&self, schemas: Vec<(RequiredSubject, SchemaId)>) -> Verdicts {
        const NO_RESPONSE: &str = "this broker's schema registry is busy, or is shutting down";
        let (reply, replied) = oneshot::channel();
        self.questions.try_send(Question { schemas, reply }).map_err(|_| NO_RESPONSE)?;
        tokio::time::timeout(TIMEOUT, replied).await.ok().and_then(Result::ok).ok_or(NO_RESPONSE)?
    }
}
