//! `milena console`: runs the console as a separate process, for a cluster of Milena or Apache Kafka.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};

use clap::Args;
use milena_client::{Settings, addresses, defaults, registry};
use milena_sasl::JvmOptions;
use milena_tls::Tls;
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    Cluster, Connect, Console, DEFAULT_LISTENER, Oidc, Schemas, has_credentials,
    policy::{Entry, Keys, Protection},
    refusal, serve,
    service::Properties,
    sessions, start,
};

type ReadProperties = fn(&[u8]) -> Result<Properties, String>;

/// The options of `milena console`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Brokers of the cluster
    #[arg(long, default_value = defaults::bootstrap_servers(), value_name = "host:port,…")]
    bootstrap_server: String,
    /// A client's properties file. If it has credentials, the printed link contains a secret token
    #[arg(long, value_name = "file")]
    command_config: Option<PathBuf>,
    /// Ask each user to log in. The properties file then needs security.protocol and sasl.mechanism, and no credentials
    #[arg(long, requires = "command_config")]
    login: bool,
    /// The address to listen on, like console.listener [default: 127.0.0.1:9480, or a free port]
    #[arg(long, value_name = "url")]
    listener: Option<String>,
    /// A properties file with the ssl.* keys of an https listener
    #[arg(long, value_name = "file")]
    listener_config: Option<PathBuf>,
    /// The address of a proxy in front of the console, like console.url
    #[arg(long)]
    url: Option<String>,
    /// What users may do without a login, like console.anonymous.access
    #[arg(long, value_name = "read|write")]
    anonymous_access: Option<String>,
    /// Forbid all changes
    #[arg(long)]
    read_only: bool,
    /// The schema registry that decodes records. Put its credentials in the --command-config file
    #[arg(long, value_name = "url,…")]
    schema_registry_url: Option<String>,
    /// The workers of one Kafka Connect cluster. Put their credentials in the --command-config file
    #[arg(long, value_name = "url,…")]
    connect_url: Option<String>,
}

/// Serves the console until SIGINT or SIGTERM. `read_properties` parses a properties file.
pub fn run(arguments: &Arguments, read_properties: ReadProperties) -> ExitCode {
    let serve = async {
        let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let console = arguments.start(read_properties)?;
        writeln!(io::stdout(), "Console: {}", console.url())?;
        tokio::select! {
            _ = interrupt.recv() => Ok(()),
            _ = terminate.recv() => Ok(()),
        }
    };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.and_then(|runtime| runtime.block_on(serve)).map_or_else(
        |error| {
            _ = writeln!(io::stderr(), "milena console: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

impl Arguments {
    /// Starts the console that the options describe.
    ///
    /// # Errors
    /// Fails if a file cannot be used, the options are unsafe, or the port cannot be opened.
    pub fn start(&self, read_properties: ReadProperties) -> io::Result<Console> {
        match self.start_at(self.listener.as_deref().unwrap_or(DEFAULT_LISTENER), read_properties) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && self.listener.is_none() => {
                self.start_at("http://127.0.0.1:0", read_properties)
            }
            started => started,
        }
    }

    fn start_at(&self, listener: &str, read_properties: ReadProperties) -> io::Result<Console> {
        let read = |file: &Path| {
            let bytes = fs::read(file).map_err(|error| error.to_string());
            bytes.and_then(|bytes| read_properties(&bytes)).map_err(|why| refusal(format!("{}: {why}", file.display())))
        };
        let mut properties = self.command_config.as_deref().map(read).transpose()?.unwrap_or_default();
        let tls = self.listener_config.as_deref().map(read).transpose()?;
        let tls = tls.map(|keys| milena_tls::Settings::read(&keys)).transpose().map_err(io::Error::other)?;
        let tls = tls.map(|settings| Arc::new(Tls::new(settings)));

        properties.extend(self.schema_registry_url.clone().map(|url| (registry::URL.to_owned(), url)));
        properties.extend(self.connect_url.clone().map(|url| ("connect.url".to_owned(), url)));
        let names_server =
            [registry::URL, "connect.url", "oidc.issuer"].iter().any(|key| properties.contains_key(*key));
        let jvm = names_server.then(JvmOptions::of_tool).transpose().map_err(|error| refusal(error.to_string()))?;
        let jvm = jvm.unwrap_or_default();
        let schemas = Schemas::read(properties.clone(), &jvm).map_err(refusal)?;
        let oidc = Oidc::read(&properties, &properties, &jvm).map_err(refusal)?;
        let connect = Connect::read(&properties, &jvm).map_err(refusal)?;

        let protection = if self.login { take_sasl(&mut properties)? } else { Protection::Open };
        let cluster = Cluster {
            bootstrap: addresses(&self.bootstrap_server).map_err(io::Error::other)?,
            settings: Settings::read(&properties).map_err(io::Error::other)?,
            protection,
            has_host_acl: Box::new(|_, _| false),
            audit: Box::new(|_| ()),
            schemas,
        };
        let keys = Keys {
            listener: listener.to_owned(),
            url: self.url.clone().unwrap_or_default(),
            anonymous_access: self.anonymous_access.clone().unwrap_or_default(),
            read_only: self.read_only,
            oidc,
            connect,
        };
        if has_credentials(&cluster.settings) && !self.login {
            return serve(&keys, Entry::Token(sessions::secret()), tls, cluster);
        }
        start(&keys, tls, cluster)
    }
}

/// Removes SASL from `security.protocol`, because each login adds its own SASL settings.
fn take_sasl(properties: &mut Properties) -> io::Result<Protection> {
    let protocol = properties.get("security.protocol").map(|protocol| protocol.trim().to_uppercase());
    let below = protocol.as_deref().and_then(|protocol| protocol.strip_prefix("SASL_"));
    let below = below.ok_or_else(|| refusal("--login needs security.protocol=SASL_SSL or SASL_PLAINTEXT"))?;
    properties.insert("security.protocol".to_owned(), below.to_owned());
    Ok(Protection::Login { mechanisms: properties.get("sasl.mechanism").cloned().into_iter().collect() })
}
