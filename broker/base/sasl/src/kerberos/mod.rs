//! GSSAPI with Kerberos (RFC 4752), and the options of Java's `Krb5LoginModule`.
//!
//! The client sends its ticket. The server signs an offer of security layers, and the client signs its choice. As in Kafka,
//! the only layer is "none". The system's library reads `krb5.conf`, keytabs and ticket caches, and detects replays.

mod client;
mod library;
mod rules;
pub(crate) mod server;
mod token;

use std::collections::BTreeMap;

use milena_jvm::JvmOptions;

pub use client::{Initiator, Ticket};
use library::{Credentials, Usage};

use crate::jaas::Modules;
use crate::mechanism::Mechanism;
use crate::secret::Secret;
use crate::settings::ConfigError;

const CONFIG_PROPERTY: &str = "java.security.krb5.conf";
const CONFIG_VARIABLE: &str = "KRB5_CONFIG";

/// The bit for "no security layer" in the first of the four bytes of an offer or a choice.
const NO_LAYER: u8 = 1;

/// Passes `-Djava.security.krb5.conf` on to the library, which reads only its environment. Call it before any thread starts.
pub fn export_config_path() {
    let jvm = JvmOptions::of_node(&JvmOptions::variables());
    if let Some(path) = jvm.as_ref().ok().and_then(|jvm| jvm.path(CONFIG_PROPERTY)) {
        library::set_variable(CONFIG_VARIABLE, path);
    }
}

/// Explains why GSSAPI cannot be used. Its user may not know that `key` chooses it by default.
pub(crate) fn unusable(reason: &str, key: &str, keys: &BTreeMap<String, String>) -> ConfigError {
    let hint =
        format!(". GSSAPI is Kafka's default: you can set {key} to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER");
    let hint = if keys.contains_key(key) { "" } else { &hint };
    ConfigError(format!("the SASL mechanism GSSAPI (Kerberos) cannot be used: {reason}{hint}"))
}

/// The path of the keytab of a login that must have no other credentials.
pub(crate) fn only_keytab(modules: &Modules) -> Result<String, String> {
    let options = Options::read(modules)?;
    if options.is_true("useTicketCache") {
        return Err("a mirror cannot use a ticket cache for Kerberos: use a keytab".to_owned());
    }
    Ok(options.keytab()?.file.replacen("FILE:", "", 1))
}

fn has_no_layer(message: &[u8]) -> bool {
    matches!(message, [layers, _, _, _, ..] if layers & NO_LAYER != 0)
}

/// The options of the login module.
struct Options {
    values: BTreeMap<String, Secret>,
    principal: Option<String>,
}

impl Options {
    /// Fails on options that would change the identity or the realm, and cannot be honoured.
    fn read(modules: &Modules) -> Result<Self, String> {
        if modules.count(Mechanism::Gssapi) != 1 {
            return Err(format!(
                "the JAAS configuration must have one {} entry, and no more than one",
                Mechanism::Gssapi.login_module()
            ));
        }
        let jvm = &modules.1;
        check_jvm(jvm)?;

        let values = modules.with_prefix(Mechanism::Gssapi, "");
        let principal = jvm.get("sun.security.krb5.principal").or(values.get("principal").map(Secret::expose));
        let options = Self { principal: principal.map(str::to_owned), values };
        if options.is_true("useFirstPass") {
            return Err("the JAAS option useFirstPass is not supported: use a keytab or a ticket cache".to_owned());
        }
        for (file, switch) in [("keyTab", "useKeyTab"), ("ticketCache", "useTicketCache")] {
            if options.text(file).is_some() && !options.is_true(switch) {
                return Err(format!("the JAAS option {file} needs {switch}=true"));
            }
        }
        Ok(options)
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(Secret::expose)
    }

    fn is_true(&self, name: &str) -> bool {
        self.text(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The library's name for the file in an option.
    fn file(&self, name: &str) -> Option<String> {
        let path = self.text(name)?;
        let path = ["FILE:", "file:"].iter().find_map(|prefix| path.strip_prefix(prefix)).unwrap_or(path);
        Some(format!("FILE:{path}"))
    }

    fn keytab(&self) -> Result<Keytab, String> {
        match (self.file("keyTab"), self.principal.clone().filter(|principal| principal != "*")) {
            (Some(file), Some(principal)) => Ok(Keytab { file, principal }),
            _ => Err("the Kerberos JAAS entry needs useKeyTab=true, keyTab=FILE and the name of one principal (not *)"
                .to_owned()),
        }
    }
}

fn check_jvm(jvm: &JvmOptions) -> Result<(), String> {
    for property in ["java.security.krb5.realm", "java.security.krb5.kdc"] {
        if jvm.get(property).is_some() {
            return Err(format!(
                "the JVM option -D{property} is not supported: set the realm and the KDC in krb5.conf"
            ));
        }
    }

    // If it cannot read the file, the library would silently use its defaults.
    let Some(path) = jvm.path(CONFIG_PROPERTY) else { return Ok(()) };
    std::fs::File::open(path).map_err(|error| format!("cannot read {path}: {error}"))?;
    if std::env::var_os(CONFIG_VARIABLE).is_none_or(|exported| exported != path) {
        return Err(format!(
            "-D{CONFIG_PROPERTY} has no effect on the Kerberos library: set the environment variable \
             {CONFIG_VARIABLE}={path}"
        ));
    }
    Ok(())
}

/// The keys of one principal in a file.
#[derive(Debug)]
struct Keytab {
    file: String,
    principal: String,
}

impl Keytab {
    /// Reads the file, and fails unless it has a key of the principal.
    fn keys(&self) -> Result<Credentials, String> {
        Credentials::acquire(Some(&self.principal), Usage::Accept, &[(c"keytab", &self.file)]).map_err(|reason| {
            format!("cannot load the key of {} from the keytab {}: {reason}", self.principal, self.file)
        })
    }
}
