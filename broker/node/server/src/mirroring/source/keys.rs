//! Reads the keys with which a mirror connects, and decides which of the node's secrets and files the mirror may use.
//!
//! The creator of a mirror chooses the address that receives its credentials. So a mirror gets no secret and no file of the node,
//! except through a provider with `allow.mirrors`, and no AWS credentials, except with [`NODE_CREDENTIALS`]. Of the JVM options,
//! only those apply that forbid something.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_config::ServerConfig;
use milena_config::providers::{self, Providers};
use milena_metadata::mirror::MirrorConfig;
use milena_mirror::secrets;
use milena_net::address::{Address, addresses};
use milena_net::{ConnectionSetup, Connector};
use milena_object_store::AwsChain;
use milena_sasl::aws::{AccessKey, NodeKey};
use milena_sasl::mirror::{Grants, resolved};
use milena_sasl::{JvmOptions, Login};
use milena_tls::{Role, Settings};

/// The key of a node that lets mirrors sign the tokens for MSK with its AWS credentials.
const NODE_CREDENTIALS: &str = "mirror.aws.node.credentials.enable";

/// A mirror's keys, and the parts of the node's configuration that limit them.
#[derive(Debug, Clone)]
pub(super) struct Keys {
    /// The id of this node.
    pub(super) broker: i32,
    mirror: String,
    config: MirrorConfig,
    providers: Providers,
    jvm: JvmOptions,
    grants_aws_key: bool,
}

/// The settings for opening a connection.
pub(super) struct Access {
    /// At least one.
    pub(super) bootstrap: Vec<Address>,
    pub(super) connector: Connector,
    pub(super) client_id: String,
    /// `request.timeout.ms`: how long to wait for the next bytes of a response.
    pub(super) request_timeout: Duration,
}

impl Keys {
    pub(super) fn new(node: &ServerConfig, mirror: &str, config: &MirrorConfig) -> Self {
        let switch = node.static_config.get(NODE_CREDENTIALS);
        Self {
            broker: node.node_id,
            mirror: mirror.to_owned(),
            config: config.clone(),
            providers: node.providers.clone(),
            jvm: node.jvm.clone(),
            grants_aws_key: switch.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")),
        }
    }

    /// Whether another [`read`](Self::read) may find other secrets.
    pub(super) fn has_references(&self) -> bool {
        self.config.0.values().any(|value| value.contains("${"))
    }

    /// Reads the keys, their references and their files. It blocks.
    pub(super) fn read(&self) -> Result<Access, String> {
        // A later release may have stored a key `mirror.*` that this one does not know.
        milena_mirror::settings::Settings::parse(&self.config.0)?;
        let keys = resolved(&self.config.0, self).map_err(|error| error.0)?;
        let is_read = |key: &str| ["bootstrap.", "security.", "ssl.", "sasl."].iter().any(|it| key.starts_with(it));
        for (key, value) in &self.config.0 {
            if is_read(key) && providers::is_reference(value) && keys.get(key) == Some(value) {
                return Err(format!(
                    "{key} cannot be a config provider reference: only credentials, private keys and certificates can"
                ));
            }
        }

        let servers = self.text("bootstrap.servers").ok_or("a mirror needs bootstrap.servers")?;
        if servers.contains('@') {
            return Err("bootstrap.servers accepts only host:port: put credentials into sasl.jaas.config".to_owned());
        }
        let bootstrap = addresses(servers)?;
        let client_id = self.text("client.id").map_or_else(|| format!("milena-mirror-{}", self.mirror), str::to_owned);

        let mut setup = ConnectionSetup::new(
            self.time("socket.connection.setup.timeout.ms", 10_000)?,
            self.time("socket.connection.setup.timeout.max.ms", 30_000)?,
        );
        // A fixed size turns the system's tuning off, and `net.core.rmem_max` limits it.
        if self.text("receive.buffer.bytes") != Some("-1") {
            setup.receive_buffer_bytes = self.number("receive.buffer.bytes")?;
        }

        let limits = self.jvm.only_limits();
        let login = || Login::of_mirror(&keys, &limits, self).map_err(|error| error.0);
        let connector = Connector::of_client(&keys, &client_id, setup, || self.tls(&keys, &limits), login)?;
        Ok(Access { bootstrap, connector, client_id, request_timeout: self.time("request.timeout.ms", 30_000)? })
    }

    fn tls(&self, keys: &BTreeMap<String, String>, limits: &JvmOptions) -> Result<Settings, String> {
        let mut settings = Settings::read_under(keys, limits, Role::Client).map_err(|error| error.to_string())?;
        settings.replace_files(|key, value| {
            let contents = secrets::embedded(value).map_err(|reason| format!("{key}: {reason}"))?;
            if contents.is_none() {
                self.check_file(value).map_err(|reason| format!("{key}: {reason}"))?;
            }
            Ok(contents)
        })?;
        Ok(settings)
    }

    /// Whether the connection uses `SASL_SSL`, trusts only public certificate authorities, and verifies the host name.
    fn verifies_hosts_publicly(&self) -> bool {
        let has_key = |key: &str| self.config.0.contains_key(key);
        let algorithm = "ssl.endpoint.identification.algorithm";
        self.text("security.protocol").is_some_and(|protocol| protocol.eq_ignore_ascii_case("SASL_SSL"))
            && !has_key("ssl.truststore.location")
            && !has_key("ssl.truststore.certificates")
            && (!has_key(algorithm) || self.text(algorithm).is_some())
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.config.0.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    fn number(&self, key: &str) -> Result<Option<u32>, String> {
        let Some(text) = self.text(key) else { return Ok(None) };
        let number = text.parse::<i32>().ok().filter(|number| *number > 0);
        number.map(|number| Some(number as u32)).ok_or_else(|| format!("{key} must be a positive number"))
    }

    fn time(&self, key: &str, default_ms: u32) -> Result<Duration, String> {
        Ok(Duration::from_millis(self.number(key)?.unwrap_or(default_ms).into()))
    }
}

impl Grants for Keys {
    fn resolve(&self, value: &str) -> Result<Option<String>, String> {
        self.providers.resolve_for_mirror(value)
    }

    fn check_file(&self, path: &str) -> Result<(), String> {
        self.providers.check_file_of_mirror(path)
    }

    fn aws_key(&self) -> Result<Arc<dyn NodeKey>, String> {
        if !self.grants_aws_key {
            return Err(format!("start every broker with {NODE_CREDENTIALS}=true"));
        }
        if !self.verifies_hosts_publicly() {
            return Err("use the broker's AWS credentials. To use those, the mirror's configuration must have \
                 security.protocol=SASL_SSL, no truststore, and host name verification enabled \
                 (ssl.endpoint.identification.algorithm)"
                .to_owned());
        }

        let variables = std::env::vars_os();
        let variables = variables.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let chain = AwsChain::new(variables.filter(|(name, _)| name.starts_with("AWS_")).collect(), self.jvm.clone());
        Ok(Arc::new(OfNode(chain.map_err(|error| format!("correct the node's AWS credentials ({error})"))?)))
    }
}

#[derive(Debug)]
struct OfNode(AwsChain);

impl NodeKey for OfNode {
    fn current(&self) -> Result<AccessKey, String> {
        let key = self.0.current().map_err(|error| format!("the node has no AWS credentials: {error}"))?;
        Ok(AccessKey::new(&key.key_id, &key.secret_key, key.token.as_deref()))
    }
}
