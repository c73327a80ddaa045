//! The users, certificates and keys of `--sasl`, `--tls` and `--acls`.
//!
//! They let a test exercise a client's settings, and protect nothing: the passwords are public, and the controllers'
//! ports stay open.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};

use super::HOST;

/// The super user. The nodes also log in to each other with this name.
const ADMIN: &str = "admin";
const USERS: [&str; 3] = [ADMIN, "alice", "bob"];
const MODULES: &str = "org.apache.kafka.common.security";
const KEYSTORE: &str = "milena-node.pem";

type Keys = BTreeMap<String, String>;

/// The security of the listener for clients.
#[derive(Debug, Clone, Copy)]
pub(super) struct Security {
    pub(super) sasl: bool,
    pub(super) tls: bool,
    /// Needs `sasl`.
    pub(super) acls: bool,
}

impl Security {
    /// The security protocol, which is also the listener's name.
    pub(super) fn protocol(self) -> &'static str {
        match (self.sasl, self.tls) {
            (false, false) => "PLAINTEXT",
            (false, true) => "SSL",
            (true, false) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }

    /// The names and passwords.
    pub(super) fn users(self) -> Vec<(String, String)> {
        if self.sasl { USERS.map(|name| (name.to_owned(), password(name))).into() } else { Vec::new() }
    }

    /// Writes the certificates to `dir`, and returns the configs of each node.
    pub(super) fn prepare_nodes(self, dir: &Path) -> io::Result<Keys> {
        let (protocol, mut keys) = (self.protocol(), self.truststore(dir));
        let mut set = |key: &str, value: &str| keys.insert(key.to_owned(), value.to_owned());
        if self.sasl || self.tls {
            set("inter.broker.listener.name", protocol);
            set("listener.security.protocol.map", &format!("{protocol}:{protocol},CONTROLLER:PLAINTEXT"));
        }
        if self.tls {
            let (authority, keystore) = certificates().map_err(io::Error::other)?;
            fs::write(ca_file(dir), authority)?;
            let mut file =
                File::options().write(true).create(true).truncate(true).mode(0o600).open(dir.join(KEYSTORE))?;
            file.write_all(keystore.as_bytes())?;
            set("ssl.keystore.type", "PEM");
            set("ssl.keystore.location", &dir.join(KEYSTORE).display().to_string());
        }
        if self.sasl {
            let jaas = |mechanism| format!("listener.name.{}.{mechanism}.sasl.jaas.config", protocol.to_lowercase());
            let users = USERS.map(|name| format!(r#" user_{name}="{}""#, password(name))).concat();
            set("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
            set("sasl.mechanism.inter.broker.protocol", "PLAIN");
            set(&jaas("plain"), &plain_login(&users));
            for mechanism in ["scram-sha-256", "scram-sha-512"] {
                set(&jaas(mechanism), &format!("{MODULES}.scram.ScramLoginModule required;"));
            }
        }
        if self.acls {
            set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
            // Only the controller listener has anonymous peers.
            set("super.users", &format!("User:{ADMIN};User:ANONYMOUS"));
        }
        Ok(keys)
    }

    /// The configs of a Java client, or of a tool.
    pub(super) fn java_keys(self, dir: &Path) -> Keys {
        let mut all = self.truststore(dir);
        all.extend(keys(true, [("security.protocol", self.protocol())]));
        all.extend(keys(self.sasl, [("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &plain_login(""))]));
        all
    }

    pub(super) fn librdkafka_keys(self, dir: &Path) -> Keys {
        let login = [("sasl.mechanism", "PLAIN"), ("sasl.username", ADMIN), ("sasl.password", &password(ADMIN))];
        let mut all = keys(self.sasl, login);
        all.extend(keys(true, [("security.protocol", self.protocol())]));
        all.extend(keys(self.tls, [("ssl.ca.location", &ca_file(dir))]));
        all
    }

    /// The configs of a schema registry's client.
    pub(super) fn registry_keys(self) -> Keys {
        let login = format!("{ADMIN}:{}", password(ADMIN));
        keys(self.sasl, [("basic.auth.credentials.source", "USER_INFO"), ("basic.auth.user.info", &login)])
    }

    fn truststore(self, dir: &Path) -> Keys {
        keys(self.tls, [("ssl.truststore.type", "PEM"), ("ssl.truststore.location", &ca_file(dir))])
    }
}

pub(super) fn ca_file(dir: &Path) -> String {
    dir.join("milena-ca.pem").display().to_string()
}

fn keys<const N: usize>(applies: bool, pairs: [(&str, &str); N]) -> Keys {
    if applies { pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into() } else { Keys::new() }
}

fn password(user: &str) -> String {
    format!("{user}-secret")
}

fn plain_login(more_options: &str) -> String {
    let password = password(ADMIN);
    format!(r#"{MODULES}.plain.PlainLoginModule required username="{ADMIN}" password="{password}"{more_options};"#)
}

/// Returns the certificate of a new CA, and the key and certificate of the nodes. The CA's key is discarded.
fn certificates() -> Result<(String, String), rcgen::Error> {
    // Python 3.13 and later refuse certificates without the key usage and the key identifiers.
    let mut authority = CertificateParams::default();
    authority.distinguished_name.push(DnType::CommonName, "milena dev CA");
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;

    let mut node = CertificateParams::new([HOST.to_owned(), "localhost".to_owned()])?;
    node.distinguished_name.push(DnType::CommonName, "localhost");
    node.use_authority_key_identifier_extension = true;
    node.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate()?;
    Ok((authority.pem(), key.serialize_pem() + &node.signed_by(&key, &authority)?.pem()))
}
