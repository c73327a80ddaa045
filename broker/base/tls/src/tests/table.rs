//! Compares our verdicts with those that Kafka gave on Java 17 (`testdata/table/make.sh`).
//!
//! This file lists the cases in which we differ.

use std::collections::BTreeMap;

use rustls::client::ResolvesClientCert;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};

use super::*;
use crate::identity::signing_key;
use crate::trust::{Side, Trust};

/// The cases, and a part of our reason. Except in the last six, the reason ends in a command that helps.
const CHAINS_REFUSED_ON_PURPOSE: [(&str, &str); 12] = [
    ("key-rsa1024 root-key-rsa1024 trusted-key-rsa1024", "an RSA key of 1024 bits, which is not supported; `openssl"),
    ("key-ed448 root-key-ed448", "an Ed448 key, which is not supported; `openssl"),
    ("key-rsa-pss root-key-rsa-pss", "an RSA-PSS key, which is not supported; `openssl"),
    ("signed-p256-sha1 signed-p384-sha1 signed-p521-sha1 signed-rsa-sha1", "SHA-1, which is not supported; `openssl"),
    (
        "signed-p256-sha224 signed-p384-sha224 signed-p521-sha224 signed-rsa-sha224",
        "algorithm, which is not supported; `openssl",
    ),
    ("signed-pss-long-salt", "salt length or hash, which is not supported; `openssl"),
    ("dns-root-outside", "the nameConstraints of CN=dns do not allow"),
    ("dns-common-wildcard", "the nameConstraints of CN=dns do not allow"),
    ("not-dns-wildcard", "the nameConstraints of CN=not-dns do not allow"),
    ("many-comparisons", "too many names"),
    ("subject-with-empty-part", "is malformed"),
    ("wildcards-for-c.x.example", "No name matching"),
];

/// Java 17 compares an address with a network of the other version of IP. Java 25 accepts these.
const CHAINS_ACCEPTED_ON_PURPOSE: [&str; 2] = ["not-address-version-6", "not-version-6-version-4"];

const STORES_REFUSED_ON_PURPOSE: [(&str, &str); 4] = [
    ("rsa1024.pem", "which is not supported; `openssl req"),
    ("key-PBE-SHA1-RC2-128.pem key-PBE-SHA1-RC4-128.pem key-PBE-MD5-DES.pem", "is not supported; `openssl pkcs8"),
    ("rc2-128.p12 rc4-128.p12", "is not supported; `keytool"),
    ("keytool.jceks", "JCEKS is not supported; `keytool"),
];

/// Parts of Java's reason and of ours, so that each case is refused for the intended fault.
const REASONS: [(&str, &str); 12] = [
    ("NotAfter", "has expired"),
    ("Signature does not match", "no authority in the truststore"),
    ("KeyUsage does not", "keyUsage lacks digitalSignature"),
    ("Extended key usage", "extendedKeyUsage lacks"),
    ("Netscape", "nsCertType lacks"),
    ("unrecognized critical", "has the critical extension"),
    ("keyCertSign", "keyUsage lacks keyCertSign"),
    ("not a CA", "lack CA:TRUE"),
    ("pathLenConstraint", "pathlen"),
    ("name constraints check", "the nameConstraints of"),
    ("policy tree", "lacks a policy"),
    ("trustAnchors parameter", "the truststore is empty"),
];

#[test]
fn chains_get_the_verdicts_of_kafka() {
    let (parts, mut differences) = (Parts::read(), Vec::new());
    for line in lines("chains.txt") {
        let [case, host, key, chain, trusted, on_client, on_server] = &line[..] else { panic!("{line:?}") };
        let is_accepted = CHAINS_ACCEPTED_ON_PURPOSE.contains(&case.as_str());
        let [on_client, on_server] = [on_client, on_server].map(|verdict| if is_accepted { "ok" } else { verdict });
        let trust = format!("truststore.type=PEM | truststore.certificates={}", parts.text(trusted));
        let lax = if host.is_empty() { "endpoint.identification.algorithm=" } else { "" };
        let judge = load(&format!("{} | {trust} | client.auth=requested | {lax}", store("key", "broker.pem"))).unwrap();
        for protocol in PROTOCOLS {
            let peer = parts.peer(key, chain, protocol);
            let of_client = principal(&judge, &peer).map(|name| assert_ne!(name, "ANONYMOUS", "{case}"));
            let of_server = handshake(&peer, &judge, if host.is_empty() { "peer" } else { host }).map(drop);

            let on_purpose = listed(&CHAINS_REFUSED_ON_PURPOSE, case);
            differences.extend(difference(case, on_client, of_client, on_purpose.filter(|_| host.is_empty())));
            differences.extend(difference(case, on_server, of_server, on_purpose));
        }
    }
    differences.dedup();
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn stores_get_the_verdicts_of_kafka() {
    let (client, mut differences) = (Parts::read().peer("p256", "version-1", ""), Vec::new());
    for line in lines("stores.txt") {
        let [file, kind, verdict] = &line[..] else { panic!("{line:?}") };
        let keys = store(kind.trim_end_matches("store"), &format!("table/stores/{file}"));
        let ours = if kind == "truststore" {
            principal(&showing("broker.pem", &format!("client.auth=required | truststore.type=JKS | {keys}")), &client)
                .map(drop)
        } else if verdict == "ok" {
            load(&format!("{keys} | key.password=store-secret")).map(drop).map_err(|error| error.to_string())
        } else {
            // Reading a keystore that Kafka cannot read admits no additional peer.
            continue;
        };
        // Java trusts nothing in this store. Release 0.1.0 trusted its certificates, and such configurations keep working.
        let verdict = if file == "root-of-openssl.p12" { "ok" } else { verdict };
        differences.extend(difference(file, verdict, ours, listed(&STORES_REFUSED_ON_PURPOSE, file)));
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn a_pkcs12_keystore_shows_the_issuer_that_has_signed() {
    let trust = format!("truststore.type=PEM | truststore.certificates={}", Parts::read().text("root"));
    let client = load(&format!("{trust} | endpoint.identification.algorithm=")).unwrap();
    for file in ["issuer-with-two-keys.p12", "issuer-in-capitals.p12"] {
        handshake(&load(&store("key", &format!("table/stores/{file}"))).unwrap(), &client, "peer").expect(file);
    }
}

#[test]
fn an_own_certificate_must_suit_a_client_only_if_the_listener_asks_for_one() {
    let parts = Parts::read();
    let (key, chain, root) = (parts.text("p256"), parts.text("extended-serverAuth"), parts.text("root"));
    let stores = format!(
        "keystore.type=PEM | keystore.key={key} | keystore.certificate.chain={chain} | \
         truststore.type=PEM | truststore.certificates={root}"
    );
    let judge =
        |client_auth| load(&format!("{stores} | client.auth={client_auth}")).unwrap().check_own_certificate(None);
    judge("none").unwrap();
    fails(judge("requested"), "lacks clientAuth");
}

#[test]
fn a_damaged_chain_is_refused_and_never_panics() {
    let parts = Parts::read();
    let trust = Trust::new(parts.certificates("root"));
    let whole = parts.certificates("dns-inside dns");
    for (index, certificate) in whole.iter().enumerate() {
        for position in 0..certificate.len() {
            let (mut chain, mut bytes) = (whole.clone(), certificate.to_vec());
            bytes[position] ^= 0x81;
            chain[index] = bytes.into();
            assert!(trust.check(&chain[0], &chain[1..], Side::Client, UnixTime::now()).is_err(), "{index} {position}");
        }
    }
}

fn lines(file: &str) -> Vec<Vec<String>> {
    let text = fs::read_to_string(path(&format!("table/{file}"))).unwrap();
    text.lines().map(|line| line.split('|').map(str::to_owned).collect()).collect()
}

fn listed(list: &[(&str, &'static str)], case: &str) -> Option<&'static str> {
    list.iter().find(|(cases, _)| cases.split(' ').any(|listed| listed == case)).map(|(_, reason)| *reason)
}

fn difference(case: &str, kafka: &str, ours: Result<(), String>, on_purpose: Option<&str>) -> Option<String> {
    // A random hierarchy can have several faults.
    let reason = REASONS.iter().find(|(java, _)| kafka.contains(java) && !case.starts_with("random-"));
    let reason = reason.map_or("", |(_, ours)| ours);
    let agrees = match (kafka == "ok", on_purpose, &ours) {
        (true, None, ours) => ours.is_ok(),
        (true, Some(reason), Err(error)) => error.contains(reason),
        (false, None, Err(error)) => error.contains(reason),
        _ => false,
    };
    (!agrees).then(|| format!("{case}: Kafka: {kafka}; Milena: {ours:?}"))
}

/// The certificates and keys of the table in PEM, by their names.
struct Parts(BTreeMap<String, String>);

impl Parts {
    fn read() -> Self {
        let text = fs::read_to_string(path("table/parts.pem")).unwrap();
        let parts = text.split("# ").filter_map(|part| part.split_once('\n'));
        Self(parts.map(|(name, text)| (name.to_owned(), text.to_owned())).collect())
    }

    fn text(&self, names: &str) -> String {
        names.split(' ').map(|name| self.0[name].as_str()).collect()
    }

    fn certificates(&self, names: &str) -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_slice_iter(self.text(names).as_bytes()).map(Result::unwrap).collect()
    }

    /// A peer that sends this chain unchanged. If we cannot sign with its key, the peer uses another key: such a
    /// certificate must be refused before the handshake's signature is checked.
    fn peer(&self, key: &str, chain: &str, keys: &str) -> Configs {
        let chain = self.certificates(chain);
        let point =
            names::parse(&chain[0]).map(|it| it.public_key().subject_public_key.data.to_vec()).unwrap_or_default();
        let signing = |key| signing_key(&PrivateKeyDer::from_pem_slice(self.text(key).as_bytes()).unwrap(), &point);
        let shown = CertifiedKey::new(chain, signing(key).or_else(|| signing("p256")).unwrap());
        let scheme = match key {
            "p521" => SignatureScheme::ECDSA_NISTP521_SHA512,
            "ed448" => SignatureScheme::ED448,
            "rsa-pss" if keys == PROTOCOLS[0] => SignatureScheme::from(0x0809),
            _ => SignatureScheme::ECDSA_NISTP256_SHA256,
        };
        let mut peer = load(&format!("{} | {keys}", store("trust", "ca.pem"))).unwrap();
        Arc::make_mut(&mut peer.client).client_auth_cert_resolver = Arc::new(Shown(Arc::new(shown.clone()), scheme));
        Arc::make_mut(&mut peer.server).cert_resolver = Arc::new(SingleCertAndKey::from(shown));
        peer
    }
}

/// Like real clients, it shows its certificate only if the server offers the scheme of its key.
#[derive(Debug)]
struct Shown(Arc<CertifiedKey>, SignatureScheme);

impl ResolvesClientCert for Shown {
    fn resolve(&self, _issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        schemes.contains(&self.1).then(|| Arc::clone(&self.0))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
