//! Applies JVM options to the TLS settings, and checks the keys that choose a Java implementation.
//!
//! An option that makes Java stricter is honoured or refused. An option that makes Java more lenient has no effect.
//! Source: the JSSE Reference Guide, and the comments in the JDK's `java.security`.

use std::collections::BTreeMap;

use milena_jvm::JvmOptions;
use rustls::version::{TLS12, TLS13};

use crate::Error;
use crate::settings::{CIPHER_SUITES, ClientAuth, Secret, Settings, Source};
use crate::trust::{CHAIN_LENGTH_MAX, MESSAGE_BYTES_MAX};

/// Keys that choose a Java implementation, each with the values that behave like Milena's.
const IMPLEMENTATIONS: [(&str, &[&str]); 4] = [
    ("ssl.provider", &["SunJSSE", "IBMJSSE2", "Conscrypt"]),
    ("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX", "IbmX509"]),
    ("ssl.trustmanager.algorithm", &["PKIX", "SunPKIX", "SunX509", "X509", "X.509", "IbmPKIX", "IbmX509"]),
    ("security.providers", &[]),
];

const FIPS_SWITCHES: [&str; 3] = ["com.redhat.fips", "semeru.fips", "org.bouncycastle.fips.approved_only"];

/// The groups for the key exchange.
const GROUPS: [&str; 3] = ["x25519", "secp256r1", "secp384r1"];

/// Java's names of algorithms that are never accepted here, in upper case.
const UNUSED: [&str; 10] =
    ["TLSV1", "TLSV1.1", "DSA", "DH", "DHE", "DIFFIEHELLMAN", "ECDH", "ECDH_RSA", "ECDH_ECDSA", "DH_RSA"];
/// An algorithm whose name contains one of these is never accepted either.
const UNUSED_PARTS: [&str; 26] = [
    "SSLV",
    "DTLS",
    "MD2",
    "MD5",
    "SHA1",
    "SHA-1",
    "SHA224",
    "SHA-224",
    "RC2",
    "RC4",
    "DES",
    "CBC",
    "CCM",
    "NULL",
    "ANON",
    "EXPORT",
    "DSS",
    "WITHDSA",
    "KRB5",
    "FFDHE",
    "448",
    "BRAINPOOL",
    "SECT",
    "SECP1",
    "SECP22",
    "SECP256K1",
];
/// Disabling one of these disables every cipher suite whose name contains it.
const SUITE_PARTS: [&str; 6] =
    ["AES_128_GCM", "AES_256_GCM", "CHACHA20_POLY1305", "ECDHE_RSA", "ECDHE_ECDSA", "DHE_RSA"];

/// Which connections use the settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Connections that a listener accepts.
    Listener,
    /// Connections that a listener accepts, and connections that its node opens to other nodes.
    Node,
    /// Connections that a tool opens.
    Client,
    /// Connections to an identity provider.
    Https,
}

impl Role {
    /// The prefixes of the JVM options that apply to this role.
    fn prefixes(self) -> &'static [&'static str] {
        match self {
            Self::Listener => &["jdk.tls.", "jdk.tls.server."],
            Self::Node => &["jdk.tls.", "jdk.tls.server.", "jdk.tls.client."],
            Self::Client => &["jdk.tls.", "jdk.tls.client."],
            Self::Https => &["jdk.tls.", "jdk.tls.client.", "https."],
        }
    }
}

impl Settings {
    /// Reads the `ssl.*` keys as Kafka does in a JVM with these options.
    ///
    /// # Errors
    /// As [`Settings::read`], or an option demands a restriction that Milena cannot enforce.
    pub fn read_under(keys: &BTreeMap<String, String>, jvm: &JvmOptions, role: Role) -> Result<Self, Error> {
        let mut settings = Self::read(keys)?;
        check_implementations(keys, jvm)?;
        if role != Role::Listener || settings.client_auth != ClientAuth::None {
            if jvm.is_true("com.sun.net.ssl.checkRevocation") {
                return Err(unsupported(
                    "com.sun.net.ssl.checkRevocation",
                    "Milena does not check revocation, so revoked certificates would be accepted",
                ));
            }
            if settings.truststore.is_none() {
                settings.truststore = truststore(jvm)?;
            }
        }

        // These lists only replace Java's defaults. Kafka uses the default protocols only if its keys name none.
        let is_empty = |key: &str| keys.get(key).map(|value| value.trim().is_empty());
        let has_default_protocols = keys.get("ssl.protocol").is_some_and(|name| !name.trim().starts_with("TLSv"))
            && (role == Role::Https || is_empty("ssl.enabled.protocols") == Some(true));
        for prefix in role.prefixes() {
            if let Some(names) = jvm.list(&format!("{prefix}protocols"))
                && (has_default_protocols || *prefix == "https.")
            {
                settings.keep_protocols(|name| names.contains(&name));
            }
            if let Some(names) = jvm.list(&format!("{prefix}cipherSuites"))
                && (role == Role::Https || is_empty("ssl.cipher.suites") != Some(false))
            {
                settings.keep_suites(|name| names.contains(&name));
            }
        }
        for (property, items) in jvm.security_properties().map_err(|error| error.to_string())? {
            items.iter().try_for_each(|item| settings.take_security_property(property, item))?;
        }

        settings.cipher_suites.retain(|suite| settings.versions.contains(&suite.version()));
        settings.versions.retain(|version| settings.cipher_suites.iter().any(|suite| suite.version() == *version));
        if settings.versions.is_empty() {
            return Err("the JVM options leave no protocol usable: they disable every supported combination of TLS \
                version and cipher suite"
                .into());
        }
        settings.check_handshake_options(jvm, role)?;
        Ok(settings)
    }

    /// Whether a listener accepts the certificate of any authority that the operating system trusts.
    pub fn checks_clients_by_system(&self) -> bool {
        self.truststore.is_none() && self.client_auth != ClientAuth::None
    }

    fn keep_protocols(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.versions.retain(|version| is_kept(if **version == TLS13 { "TLSv1.3" } else { "TLSv1.2" }));
    }

    fn keep_suites(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.cipher_suites.retain(|suite| CIPHER_SUITES.iter().any(|(name, it)| *it == suite && is_kept(name)));
    }

    /// Applies one item of a security property.
    fn take_security_property(&mut self, property: &str, item: &str) -> Result<(), Error> {
        let upper = item.to_uppercase();
        let words: Vec<&str> = upper.split_whitespace().collect();
        match (property, words.as_slice()) {
            ("jdk.tls.disabledAlgorithms", [protocol @ ("TLSV1.2" | "TLSV1.3")]) => {
                self.keep_protocols(|name| !name.eq_ignore_ascii_case(protocol));
            }
            ("jdk.tls.disabledAlgorithms", [suite]) if suite.starts_with("TLS_") || suite.starts_with("SSL_") => {
                self.keep_suites(|name| !matches(suite, name));
            }
            ("jdk.tls.disabledAlgorithms", [part]) if SUITE_PARTS.contains(&part.replace('-', "_").as_str()) => {
                self.keep_suites(|name| !name.contains(&format!("_{}_", part.replace('-', "_"))));
            }
            ("jdk.tls.disabledAlgorithms" | "jdk.certpath.disabledAlgorithms" | "jdk.disabled.namedCurves", _)
                if !is_unused(&words) =>
            {
                return Err(format!(
                    "\"{item}\" in {property} (in the -Djava.security.properties file) is not supported: Milena cannot \
                     enforce this restriction"
                )
                .into());
            }
            _ if property.starts_with("security.provider.") && upper.contains("FIPS") => {
                return Err(format!(
                    "{property} in the -Djava.security.properties file is not supported: it names a \
                    FIPS provider, and {NO_FIPS}"
                )
                .into());
            }
            _ => {}
        }
        Ok(())
    }

    fn check_handshake_options(&self, jvm: &JvmOptions, role: Role) -> Result<(), Error> {
        let allows = |names: &[&str], group: &str| names.iter().any(|name| name.eq_ignore_ascii_case(group));
        if jvm.list("jdk.tls.namedGroups").is_some_and(|names| !GROUPS.iter().all(|group| allows(&names, group))) {
            return Err(unsupported("jdk.tls.namedGroups", &format!("it must allow {}", GROUPS.join(", "))));
        }
        let legacy = "jdk.tls.allowLegacyMasterSecret";
        if jvm.get(legacy).is_some() && !jvm.is_true(legacy) && self.versions.contains(&&TLS12) {
            return Err(unsupported(
                legacy,
                "set ssl.enabled.protocols=TLSv1.3, because TLSv1.3 has no legacy master secret",
            ));
        }
        for prefix in role.prefixes() {
            let schemes = format!("{prefix}SignatureSchemes");
            if jvm.list(&schemes).is_some() {
                return Err(unsupported(&schemes, "the signature schemes cannot be chosen"));
            }
            for (name, limit) in [
                ("maxCertificateChainLength", CHAIN_LENGTH_MAX),
                ("maxInboundCertificateChainLength", CHAIN_LENGTH_MAX),
                ("maxHandshakeMessageSize", MESSAGE_BYTES_MAX),
            ] {
                let name = format!("{prefix}{name}");
                if jvm.get(&name).and_then(|value| value.parse::<usize>().ok()).is_some_and(|it| it < limit) {
                    return Err(unsupported(&name, &format!("its value cannot be lower than {limit}")));
                }
            }
        }
        Ok(())
    }
}

const NO_FIPS: &str = "Milena has no FIPS mode. Remove the setting only if you do not need FIPS";

fn check_implementations(keys: &BTreeMap<String, String>, jvm: &JvmOptions) -> Result<(), Error> {
    for (key, known) in IMPLEMENTATIONS {
        let value = keys.get(key).map_or("", |value| value.trim());
        if !value.is_empty() && !known.iter().any(|name| name.eq_ignore_ascii_case(value)) {
            return Err(format!("{key}={value} is not supported: a plug-in written in Java cannot run here").into());
        }
    }
    FIPS_SWITCHES.into_iter().find(|name| jvm.is_true(name)).map_or(Ok(()), |name| Err(unsupported(name, NO_FIPS)))
}

/// Java's default truststore. Java trusts the public authorities if it cannot read the file; here that is an error.
fn truststore(jvm: &JvmOptions) -> Result<Option<Source>, Error> {
    let value = |name| jvm.get(name).filter(|value| !value.is_empty());
    let kind = value("javax.net.ssl.trustStoreType").unwrap_or("JKS").to_uppercase();
    if !["JKS", "PKCS12"].contains(&kind.as_str()) {
        return Err(unsupported("javax.net.ssl.trustStoreType", "the supported truststore types are JKS and PKCS12"));
    }
    Ok(jvm.path("javax.net.ssl.trustStore").map(|path| Source::File {
        path: path.into(),
        kind: format!("{kind} (-Djavax.net.ssl.trustStore)"),
        password: value("javax.net.ssl.trustStorePassword").map(|password| Secret(password.to_owned())),
    }))
}

/// Whether an item of a list of disabled algorithms names only algorithms that are never accepted here.
fn is_unused(words: &[&str]) -> bool {
    let is_below = |relation: &str, bits: &str, smallest: u32| {
        bits.parse().is_ok_and(|bits: u32| relation == "<" && bits <= smallest || relation == "<=" && bits < smallest)
    };
    match words {
        // The included property is checked separately.
        [] | ["INCLUDE", "JDK.DISABLED.NAMEDCURVES"] => true,
        ["RSA" | "RSASSA-PSS", "KEYSIZE", relation, bits, ..] => is_below(relation, bits, 2048),
        ["EC", "KEYSIZE", relation, bits, ..] => is_below(relation, bits, 256),
        ["X9.62", curve] => *curve != "PRIME256V1",
        [name, ..] => UNUSED.contains(name) || UNUSED_PARTS.iter().any(|part| name.contains(part)),
    }
}

/// A `*` in the pattern stands for any text.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == name };
    name.strip_prefix(start).is_some_and(|name| (0..=name.len()).any(|at| matches(rest, &name[at..])))
}

fn unsupported(property: &str, reason: &str) -> Error {
    format!("the JVM option -D{property} is not supported: {reason}").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lists of OpenJDK 17 and 25 together.
    const OF_THE_JDK: &str = "jdk.tls.disabledAlgorithms=SSLv3, TLSv1, TLSv1.1, DTLSv1.0, RC4, DES, MD5withRSA, \
        DH keySize < 1024, EC keySize < 224, 3DES_EDE_CBC, anon, NULL, ECDH, TLS_RSA_*, DSA, DiffieHellman, \
        rsa_pkcs1_sha1 usage HandshakeSignature, include jdk.disabled.namedCurves\n\
        jdk.certpath.disabledAlgorithms=MD2, MD5, SHA1 jdkCA & usage TLSServer, RSA keySize < 1024, DSA keySize < 1024\n\
        networkaddress.cache.ttl=30\n";

    /// `words` are JVM options and `ssl.*` keys.
    fn read(role: Role, words: &str, security: &str) -> Result<Settings, Error> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, security).unwrap();
        let options = format!("-Djava.security.properties={} {words}", file.path().display());
        let jvm = JvmOptions::of_node(&[("KAFKA_OPTS".to_owned(), options)]).unwrap();
        let keys = words.split(' ').filter_map(|word| word.split_once('='));
        Settings::read_under(&keys.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(), &jvm, role)
    }

    #[test]
    fn common_options_change_nothing() {
        let options = "-Djdk.tls.ephemeralDHKeySize=2048 -Djdk.tls.rejectClientInitiatedRenegotiation=true \
                       -Djdk.tls.client.protocols=TLSv1.2 -Dcom.sun.net.ssl.checkRevocation=false ssl.provider=SunJSSE";
        assert_eq!(read(Role::Node, options, OF_THE_JDK), Settings::read(&BTreeMap::new()));
    }

    #[test]
    fn the_truststore_of_the_jvm_counts_where_no_key_names_one() {
        let option = "-Djavax.net.ssl.trustStore=jvm.jks ssl.client.auth=requested";
        for (more, file) in [("", "jvm.jks"), ("ssl.truststore.location=own.jks", "own.jks")] {
            let settings = read(Role::Listener, &format!("{option} {more}"), "").unwrap();
            assert_eq!(settings.files().collect::<Vec<_>>(), [std::path::Path::new(file)]);
        }
        assert!(read(Role::Listener, "ssl.client.auth=requested", "").unwrap().checks_clients_by_system());
    }

    #[test]
    fn protocols_and_suites_are_narrowed() {
        let suite = "-Djdk.tls.server.cipherSuites=TLS_AES_256_GCM_SHA384";
        for (role, words, disabled, protocols, suites) in [
            (Role::Listener, suite, "", 1, 1),
            (Role::Client, suite, "", 2, 9),
            (Role::Listener, &*format!("{suite} ssl.cipher.suites=TLS_AES_128_GCM_SHA256"), "", 1, 1),
            (Role::Listener, "-Djdk.tls.server.protocols=TLSv1.3 ssl.enabled.protocols= ssl.protocol=TLS", "", 1, 3),
            (Role::Listener, "-Djdk.tls.server.protocols=TLSv1.3 ssl.enabled.protocols=", "", 2, 9),
            (Role::Https, "-Dhttps.protocols=TLSv1.3", "", 1, 3),
            (Role::Client, "", "TLSv1.2", 1, 3),
            (Role::Client, "", "AES_128_GCM, ChaCha20-Poly1305", 2, 3),
            (Role::Client, "", "TLS_*_RSA_*, TLS_AES_128_GCM_SHA256", 2, 5),
        ] {
            let settings = read(role, words, &format!("jdk.tls.disabledAlgorithms={disabled}")).unwrap();
            assert_eq!(
                (settings.versions.len(), settings.cipher_suites.len()),
                (protocols, suites),
                "{words}{disabled}"
            );
        }
    }

    #[test]
    fn what_cannot_be_honoured_is_refused_by_its_name() {
        for word in [
            "-Dcom.sun.net.ssl.checkRevocation=true",
            "-Djavax.net.ssl.trustStoreType=PKCS11",
            "-Djdk.tls.namedGroups=ffdhe4096",
            "-Djdk.tls.server.SignatureSchemes=ed25519",
            "-Djdk.tls.maxCertificateChainLength=9",
            "-Djdk.tls.maxHandshakeMessageSize=16384",
            "-Djdk.tls.allowLegacyMasterSecret=false",
            "-Dcom.redhat.fips=true",
            "-Djava.security.properties=/missing",
            "ssl.trustmanager.algorithm=Spiffe",
            "ssl.provider=BCJSSE",
            "security.providers=com.example.Creator",
        ] {
            let error = read(Role::Node, word, "").unwrap_err().to_string();
            assert!(error.contains(word.split('=').next().unwrap()), "{error}");
        }
        for item in
            ["RSA keySize < 3072", "RSA keySize <= 2048", "EC keySize < 384", "SHA256withRSA", "x25519", "ECDHE"]
        {
            let error = read(Role::Node, "", &format!("jdk.certpath.disabledAlgorithms=MD5, {item}")).unwrap_err();
            assert!(error.to_string().contains(item), "{error}");
        }
        assert!(read(Role::Node, "", "jdk.tls.disabledAlgorithms=TLSv1.2, TLSv1.3").is_err());
        assert!(read(Role::Listener, "-Dcom.sun.net.ssl.checkRevocation=true", "").is_ok(), "it sees no certificate");
    }
}
