//! The IAM token of Amazon MSK: a URL with a signature of version 4, which OAUTHBEARER carries.
//!
//! Each connection signs its own token. MSK limits the session, and the client then opens a new connection.
//! Source: Amazon's description of Signature Version 4. `broker/tests/tls/msk.rs` compares the token with that of Amazon's signer.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use milena_jvm::{JvmOptions, percent};
use ring::digest::{SHA256, digest};
use ring::hmac;

use crate::jaas;
use crate::jvm::check_mechanism;
use crate::mechanism::Mechanism::OAuthBearer;
use crate::secret::Secret;
use crate::settings::{ConfigError, LOGIN_HANDLER, Settings};

/// The key for the id of the access key.
pub const KEY_ID: &str = "sasl.aws.access.key.id";
/// The key for the secret of the access key.
pub const SECRET_KEY: &str = "sasl.aws.secret.access.key";
/// The key for the token of temporary credentials.
pub const SESSION_TOKEN: &str = "sasl.aws.session.token";
const REGION: &str = "sasl.aws.region";

const HANDLER: &str = "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";
const SERVICE: &str = "kafka-cluster";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const LIFETIME_SECONDS: u32 = 900;

/// An access key.
#[derive(Debug, Clone)]
pub struct AccessKey {
    id: Secret,
    secret: Secret,
    session_token: Option<Secret>,
}

impl AccessKey {
    /// Temporary credentials have a session token.
    pub fn new(id: &str, secret: &str, session_token: Option<&str>) -> Self {
        Self { id: Secret::new(id), secret: Secret::new(secret), session_token: session_token.map(Secret::new) }
    }
}

/// The credentials of the node on which a mirror runs.
pub trait NodeKey: Debug + Send + Sync {
    /// Returns a key that is valid now. It may block.
    fn current(&self) -> Result<AccessKey, String>;
}

/// Makes the tokens of one login.
#[derive(Debug)]
pub struct Signer {
    region: Option<String>,
    key: Key,
}

#[derive(Debug)]
enum Key {
    Own(AccessKey),
    OfNode(Arc<dyn NodeKey>),
}

/// Whether a client's keys select IAM. MSK accepts the token on the port of `AWS_MSK_IAM`, too.
pub fn is_chosen(keys: &BTreeMap<String, String>) -> bool {
    let settings = Settings { keys, mechanism: None };
    let has_handler =
        [LOGIN_HANDLER, "sasl.client.callback.handler.class"].map(|key| settings.text(key)).contains(&Some(HANDLER));
    settings.text("sasl.mechanism").is_some_and(|name| name == "AWS_MSK_IAM" || name == "OAUTHBEARER" && has_handler)
}

impl Signer {
    /// `of_node` is called if the keys have no credentials.
    pub(crate) fn configure(
        keys: &BTreeMap<String, String>,
        jvm: &JvmOptions,
        of_node: impl FnOnce() -> Result<Arc<dyn NodeKey>, String>,
    ) -> Result<Self, ConfigError> {
        check_mechanism(OAuthBearer, jvm)?;
        let settings = Settings { keys, mechanism: None };
        let options = jaas::option_names(settings, jvm)?;
        // Ignoring these options would authenticate the client as another user than the configuration says.
        let is_set = |name: &&str| options.iter().any(|option| option == name);
        if let Some(name) = ["awsRoleArn", "awsProfileName"].into_iter().find(is_set) {
            return Err(ConfigError(format!(
                "the JAAS option {name} is not supported: remove it, and set {KEY_ID} and {SECRET_KEY}"
            )));
        }

        let region = settings.text(REGION);
        if region.is_some_and(|region| !is_region(region)) {
            return Err(ConfigError(format!("{REGION} must be a region, such as eu-west-1")));
        }
        let key = match [KEY_ID, SECRET_KEY, SESSION_TOKEN].map(|key| settings.text(key)) {
            [Some(id), Some(secret), session_token] => Key::Own(AccessKey::new(id, secret, session_token)),
            [None, None, None] => Key::OfNode(of_node().map_err(|other_way| {
                ConfigError(format!("IAM needs credentials: set {KEY_ID} and {SECRET_KEY}, or {other_way}"))
            })?),
            _ => return Err(ConfigError(format!("IAM needs both {KEY_ID} and {SECRET_KEY}"))),
        };
        Ok(Self { region: region.map(str::to_owned), key })
    }

    /// Makes the token for a connection to `host`. It blocks while the node renews its credentials.
    ///
    /// A token is valid at every cluster of its region, so only MSK's own hosts get a token that is signed with the
    /// node's credentials.
    pub fn token(&self, host: &str, now_ms: i64) -> Result<String, String> {
        let host = host.trim_end_matches('.').to_lowercase();
        let key = match (&self.key, region_of(&host)) {
            (Key::Own(key), _) => key.clone(),
            (Key::OfNode(node), Some(_)) => node.current()?,
            (Key::OfNode(_), None) => {
                return Err(format!(
                    "the remote broker is not an Amazon MSK host, and this node uses its own AWS credentials only for \
                     MSK hosts. For other hosts, set {KEY_ID} and {SECRET_KEY}"
                ));
            }
        };
        let region = self.region.as_deref().or(region_of(&host));
        let region = region.ok_or_else(|| format!("the host name contains no AWS region: set {REGION}"))?;
        let now = jiff::Timestamp::from_millisecond(now_ms).map_err(|error| error.to_string())?;

        let url = signed_url(&key, region, &now.strftime("%Y%m%dT%H%M%SZ").to_string());
        Ok(BASE64_URL_SAFE_NO_PAD.encode(format!("{url}&User-Agent=milena%2F{}", env!("CARGO_PKG_VERSION"))))
    }
}

/// The region in a name of MSK. Other names under `amazonaws.com`, such as those of instances and buckets, belong to customers.
fn region_of(host: &str) -> Option<&str> {
    let name = host.strip_suffix(".amazonaws.com").or(host.strip_suffix(".amazonaws.com.cn"))?;
    let mut labels = name.rsplit('.');
    let (region, service) = (labels.next()?, labels.next()?);
    (is_region(region) && ["kafka", "kafka-serverless"].contains(&service)).then_some(region)
}

/// Whether a name has the form of `eu-west-1`. `s3-eu-west-1` and `compute-1` do not.
fn is_region(name: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
    name.rsplit_once('-').is_some_and(|(words, number)| {
        words.contains('-') && words.split('-').all(is_word) && number.parse::<u8>().is_ok()
    })
}

fn signed_url(key: &AccessKey, region: &str, time: &str) -> String {
    let day = time.split('T').next().unwrap_or_default();
    let (host, scope) = (format!("kafka.{region}.amazonaws.com"), format!("{day}/{region}/{SERVICE}/aws4_request"));
    let credential = percent::encode(&format!("{}/{scope}", key.id.expose()));
    let query = format!(
        "Action={SERVICE}%3AConnect&X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={credential}&X-Amz-Date={time}\
         &X-Amz-Expires={LIFETIME_SECONDS}"
    );
    let session =
        key.session_token.as_ref().map(|token| format!("&X-Amz-Security-Token={}", percent::encode(token.expose())));
    let (session, headers) = (session.unwrap_or_default(), "&X-Amz-SignedHeaders=host");

    // The signature covers the parameters in the order of their names.
    let request = format!("GET\n/\n{query}{session}{headers}\nhost:{host}\n\nhost\n{}", hashed(""));
    let text = format!("{ALGORITHM}\n{time}\n{scope}\n{}", hashed(&request));
    let mut signature = format!("AWS4{}", key.secret.expose()).into_bytes();
    for part in scope.split('/').chain([text.as_str()]) {
        signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &signature), part.as_bytes()).as_ref().to_vec();
    }
    format!("https://{host}/?{query}{headers}{session}&X-Amz-Signature={}", hex::encode(&signature))
}

fn hashed(text: &str) -> String {
    hex::encode(digest(&SHA256, text.as_bytes()))
}
