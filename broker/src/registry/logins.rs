//! Checks the `Authorization` header against the users of a SASL listener: Basic for SCRAM and PLAIN, Bearer for OAUTHBEARER.
//!
//! SCRAM is slow on purpose, so a right password is remembered. It counts only while the user's credentials stay the same.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use milena_metadata::MetadataImage;
use milena_metadata::scram::{ScramCredential, ScramMechanism};
use milena_protocol::principal::Groups;
use milena_sasl::Server;
use milena_server::node::Node;
use tokio::sync::Semaphore;

const REMEMBERED_FOR: Duration = Duration::from_mins(1);
/// Maximum size of a user name and a password together.
const CREDENTIAL_BYTES_MAX: usize = 4096;

pub(super) struct Logins {
    node: Arc<Node>,
    /// The key of the digests of passwords.
    key: [u8; 32],
    /// The last right password of each user, and when it was checked.
    known: RefCell<BTreeMap<String, (Proof, Instant)>>,
    /// Limits password checks, including those of wrong passwords, to one processor.
    checks: Arc<Semaphore>,
}

/// The digest of a password, and the user's SCRAM credentials at the time of the login.
#[derive(PartialEq)]
struct Proof(Vec<u8>, [Option<ScramCredential>; 2]);

impl Logins {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, key: rand::random(), known: RefCell::default(), checks: Arc::new(Semaphore::new(1)) }
    }

    /// Returns the user that a header proves, and its groups. A refusal is delayed, as on the listener.
    pub(super) async fn user(&self, listener: &str, header: &str) -> Option<(String, Groups)> {
        let server = self.node.sasl.server(listener)?;
        let (scheme, credential) = header.trim().split_once(' ')?;
        let user = match scheme.to_ascii_lowercase().as_str() {
            "basic" => self.with_password(server, credential.trim()).await.map(|user| (user, Groups::NONE)),
            "bearer" => self.with_token(server, credential.trim()).await,
            _ => None,
        };
        if user.is_none() {
            tokio::time::sleep(server.failure_delay()).await;
        }
        user
    }

    async fn with_token(&self, server: &Server, token: &str) -> Option<(String, Groups)> {
        let user = || server.user_of_token(token, self.node.now());
        if let Some(user) = user() {
            return Some(user);
        }
        if server.lacks_key_of(token, self.node.now()) {
            milena_net::identity_provider::await_keys(server).await;
        }
        user()
    }

    async fn with_password(&self, server: &Arc<Server>, credential: &str) -> Option<String> {
        let decoded = BASE64_STANDARD.decode(credential).ok().filter(|bytes| bytes.len() <= CREDENTIAL_BYTES_MAX)?;
        let text = String::from_utf8(decoded).ok()?;
        let (user, password) = text.split_once(':').filter(|(_, password)| !password.is_empty())?;
        if self.is_known(user, &self.proof(&self.node.image(), user, password)) {
            return Some(user.to_owned());
        }

        let turn = Arc::clone(&self.checks).acquire_owned().await.ok()?;
        let image = self.node.image();
        let proof = self.proof(&image, user, password);
        // Another connection of the same client may have verified this password meanwhile.
        if self.is_known(user, &proof) {
            return Some(user.to_owned());
        }
        let (server, name, password) = (Arc::clone(server), user.to_owned(), password.to_owned());
        // The check holds its permit until it ends, even if the client disconnects.
        let check = tokio::task::spawn_blocking(move || (server.accepts_password(&name, &password, &image), turn));
        let (is_right, _turn) = check.await.ok()?;

        is_right.then(|| {
            let mut known = self.known.borrow_mut();
            known.retain(|_, (_, checked)| checked.elapsed() < REMEMBERED_FOR);
            known.insert(user.to_owned(), (proof, Instant::now()));
            user.to_owned()
        })
    }

    fn proof(&self, image: &MetadataImage, user: &str, password: &str) -> Proof {
        let credentials = ScramMechanism::ALL.map(|mechanism| image.scram.get(user, mechanism).cloned());
        Proof(ScramMechanism::Sha256.hmac(&self.key, password.as_bytes()), credentials)
    }

    fn is_known(&self, user: &str, proof: &Proof) -> bool {
        self.known
            .borrow()
            .get(user)
            .is_some_and(|(known, checked)| known == proof && checked.elapsed() < REMEMBERED_FOR)
    }
}
