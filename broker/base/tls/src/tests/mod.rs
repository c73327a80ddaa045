//! Handshakes in memory, with the stores that `testdata/make.sh` made by OpenSSL and keytool.

mod table;

use std::fs;
use std::path::Path;
use std::sync::Arc;

use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, Connection, ServerConnection, SignatureScheme};

use super::*;

const PROTOCOLS: [&str; 2] = ["enabled.protocols=TLSv1.3", "enabled.protocols=TLSv1.2"];

/// `keys` lack `ssl.` and are separated by `|`.
fn settings(keys: &str) -> Result<Settings, Error> {
    let pairs = keys.split('|').filter_map(|pair| pair.trim().split_once('='));
    Settings::read(&pairs.map(|(key, value)| (format!("ssl.{key}"), value.to_owned())).collect())
}

fn path(file: &str) -> String {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(file).display().to_string()
}

fn store(kind: &str, file: &str) -> String {
    let form = if file.contains(".pem") { "type=PEM" } else { "password=store-secret" };
    format!("{kind}store.location={} | {kind}store.{form}", path(file))
}

fn load(keys: &str) -> Result<Configs, Error> {
    Configs::load(&settings(keys)?)
}

/// Trusts the authority and shows this keystore.
fn showing(file: &str, more: &str) -> Configs {
    load(&format!("{} | {} | key.password=key-secret | {more}", store("key", file), store("trust", "ca.pem"))).unwrap()
}

/// The server's end.
fn handshake(server: &Configs, client: &Configs, host: &str) -> Result<Connection, String> {
    let mut server = Connection::from(ServerConnection::new(Arc::clone(&server.server)).unwrap());
    let mut client = Connection::from(client.connect(host).unwrap());
    let pass = |from: &mut Connection, to: &mut Connection| {
        let mut bytes = Vec::new();
        from.write_tls(&mut bytes).unwrap();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            to.read_tls(&mut rest).unwrap();
            to.process_new_packets().map_err(|error| Error::from(error).to_string())?;
        }
        Ok::<_, String>(())
    };
    while server.is_handshaking() || client.is_handshaking() {
        pass(&mut client, &mut server)?;
        pass(&mut server, &mut client)?;
    }
    Ok(server)
}

fn principal(server: &Configs, client: &Configs) -> Result<String, String> {
    let end = handshake(server, client, "localhost")?;
    let certificate = end.peer_certificates().map(|chain| &*chain[0]);
    Ok(PrincipalRules::parse("DEFAULT").unwrap().principal(certificate).unwrap().name().to_owned())
}

#[track_caller]
fn fails<T>(outcome: Result<T, impl ToString>, reason: &str) {
    let error = outcome.err().expect("it fails").to_string();
    assert!(error.contains(reason) && !error.contains("-secret"), "{error}");
}

#[test]
fn stores_of_every_format_are_read() {
    let client = showing("alice.pem", "");
    for file in ["broker-aes.pem", "broker-3des.pem", "v1.pem", "v1.p12", "v1-legacy.p12", "v1.jks"] {
        assert_eq!(principal(&showing(file, ""), &client).as_deref(), Ok("ANONYMOUS"), "{file}");
    }
    let line = |file| fs::read_to_string(path(file)).unwrap().replace('\n', " ");
    let text = line("broker.pem");
    let (key, chain) = text.split_at(text.find("-----BEGIN CERT").unwrap());
    let server = load(&format!("keystore.type=PEM | keystore.key={key} | keystore.certificate.chain={chain}")).unwrap();
    for trust in [
        store("trust", "ca.p12"),
        store("trust", "ca.jks"),
        format!("truststore.location={}", path("ca.jks")),
        format!("truststore.type=PEM | truststore.certificates={}", line("ca.pem")),
    ] {
        principal(&server, &load(&trust).unwrap()).unwrap();
    }
    fails(principal(&server, &load(&store("trust", "v1.p12")).unwrap()), "no authority");
}

/// The server asked every client that supports P-384 for a second hello with that group.
#[test]
fn a_handshake_takes_one_hello_with_the_clients_first_group() {
    use rustls::crypto::CryptoProvider;
    use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
    use rustls::pki_types::{CertificateDer, pem::PemObject};
    use rustls::{ClientConfig, HandshakeKind, RootCertStore};

    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(path("ca.pem")).unwrap()).unwrap();
    for protocol in PROTOCOLS {
        let server = showing("broker.pem", protocol);
        let check = |client: &Configs, expected| {
            let end = handshake(&server, client, "localhost").unwrap();
            let group = end.negotiated_key_exchange_group().unwrap().name();
            assert_eq!((end.handshake_kind(), group), (Some(HandshakeKind::Full), expected), "{protocol}");
        };
        let mut client = showing("alice.pem", "");
        check(&client, X25519.name());

        for kx_groups in [
            // Java, OpenSSL and Go.
            vec![X25519, SECP256R1, SECP384R1],
            // rustls with ring.
            vec![SECP384R1, X25519, SECP256R1],
            // Clients in FIPS mode.
            vec![SECP256R1, SECP384R1],
            vec![SECP384R1],
        ] {
            let first = kx_groups[0].name();
            let provider = CryptoProvider { kx_groups, ..CryptoProvider::clone(client.client.crypto_provider()) };
            let builder = ClientConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions();
            client.client = Arc::new(builder.unwrap().with_root_certificates(roots.clone()).with_no_client_auth());
            check(&client, first);
        }
    }
}

#[test]
fn a_self_signed_keystore_of_keytool_is_its_own_truststore() {
    let file = "self-signed.p12";
    let both = load(&format!("{} | {} | client.auth=required", store("key", file), store("trust", file))).unwrap();
    assert_eq!(principal(&both, &both).unwrap(), "CN=localhost");
    fails(principal(&both, &showing("alice.pem", "")), "no authority");
}

#[test]
fn a_client_needs_a_valid_certificate_of_a_trusted_authority() {
    for protocol in PROTOCOLS {
        let server = showing("broker.pem", &format!("client.auth=required | {protocol}"));
        let of = |name| principal(&server, &showing(&format!("{name}.pem"), ""));
        assert_eq!(of("alice").unwrap(), "CN=alice,O=shop");
        assert_eq!(of("v1").unwrap(), "CN=localhost");
        assert_eq!(of("intermediate").unwrap(), "CN=intermediate");
        // As Java's `X500Principal.getName` prints it.
        let bob = r"1.2.840.113549.1.9.1=#1603624078,CN=bob,OU=a\=b,O=Müller\, Söhne,C=DE,DC=org";
        assert_eq!(of("chained-v1").unwrap(), bob);
        fails(of("expired"), "has expired");
        fails(of("expired-v1"), "has expired");
        fails(
            of("constrained-v1"),
            "the name DNSName(localhost), which the nameConstraints of CN=constrained do not allow",
        );
        fails(of("too-deep-v1"), "its issuer CN=intermediate has more CAs below it");
        for name in ["foreign", "foreign-v1"] {
            fails(of(name), "no authority");
        }
        fails(of("signed-by-leaf-v1"), "is not a CA");
        let without = load(&store("trust", "ca.pem")).unwrap();
        fails(principal(&server, &without), "no certificates");
        let lenient = showing("broker.pem", &format!("client.auth=requested | {protocol}"));
        assert_eq!(principal(&lenient, &without).unwrap(), "ANONYMOUS");
        fails(principal(&lenient, &showing("expired.pem", "")), "has expired");
    }
}

#[test]
fn a_client_in_the_truststore_is_no_authority() {
    let server = showing("broker.pem", &format!("client.auth=required | {}", store("trust", "alice.pem")));
    for file in ["signed-by-alice.pem", "signed-by-alice-v1.pem"] {
        fails(principal(&server, &showing(file, "")), "is not a CA");
    }
}

#[test]
fn a_certificate_without_its_key_is_refused() {
    let schemes = [SignatureScheme::ECDSA_NISTP256_SHA256];
    let entry = |file| showing(file, "").client.client_auth_cert_resolver.resolve(&[], &schemes).unwrap();
    let copied = CertifiedKey::new(entry("broker.pem").cert.clone(), Arc::clone(&entry("foreign.pem").key));
    let mut thief = showing("foreign.pem", "");
    Arc::make_mut(&mut thief.client).client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(copied.clone()));
    Arc::make_mut(&mut thief.server).cert_resolver = Arc::new(SingleCertAndKey::from(copied));
    for protocol in PROTOCOLS {
        let honest = showing("broker.pem", &format!("client.auth=required | {protocol}"));
        fails(principal(&honest, &thief), "BadSignature");
        fails(principal(&thief, &honest), "BadSignature");
    }
}

#[test]
fn the_host_is_verified_unless_that_is_turned_off() {
    let (strict, lax) = (showing("alice.pem", ""), showing("alice.pem", "endpoint.identification.algorithm="));
    handshake(&showing("broker.pem", ""), &strict, "127.0.0.1").unwrap();
    for (file, host) in [("broker.pem", "broker"), ("broker.pem", "::1"), ("v1.pem", "other"), ("v1.pem", "127.0.0.1")]
    {
        fails(handshake(&showing(file, ""), &strict, host), "No name matching");
        handshake(&showing(file, ""), &lax, host).unwrap();
    }
    fails(principal(&showing("foreign.pem", ""), &lax), "no authority");
    fails(principal(&showing("alice.pem", ""), &lax), "extendedKeyUsage lacks serverAuth");
}

#[test]
fn protocols_and_cipher_suites_have_javas_names() {
    let suites = "cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
    let server = showing("v1.pem", &format!("enabled.protocols=TLSv1.3,TLSv1.2,TLSv1.1 | {suites}"));
    let end = handshake(&server, &showing("alice.pem", ""), "localhost").unwrap();
    assert_eq!(end.negotiated_cipher_suite().unwrap().suite(), CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384);
    fails(principal(&showing("v1.pem", PROTOCOLS[0]), &showing("alice.pem", PROTOCOLS[1])), "incompatible");
}

#[test]
fn mistakes_are_named_and_secrets_are_not() {
    for key in ["client.auth=yes", "keystore.type=BKS", "enabled.protocols=TLSv1", "cipher.suites=AES"] {
        fails(settings(key), "Invalid value");
    }
    let with = |file, more| load(&format!("{} | {more}", store("key", file)));
    fails(with("v1.jks", "keystore.password=other-secret"), "password was incorrect");
    fails(with("v1.p12", "keystore.password=other-secret"), "password was incorrect");
    fails(with("v1.jks", ""), "Cannot recover key");
    fails(with("broker-3des.pem", "key.password=other-secret"), "does not decrypt");
    fails(with("broker.pem", "keystore.password=store-secret"), "cannot be specified with PEM");
    fails(with("ca.jks", ""), "no private key");
    fails(with(".", ""), "not a regular file");
    assert!(!format!("{:?}", showing("v1.jks", "")).contains("-secret"));
}

#[test]
fn a_damaged_store_never_panics() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let whole = fs::read(path("ca.jks")).unwrap();
    let keys = format!("truststore.location={}", file.path().display());
    for position in 0..100 {
        fs::write(&file, &whole[..position]).unwrap();
        fails(load(&keys), "Failed to load");
        fs::write(&file, [&whole[..position], &[0xff], &whole[position + 1..]].concat()).unwrap();
        drop(load(&keys));
    }
}

#[test]
fn a_replaced_file_counts_once_it_is_whole() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("keystore.pem");
    let tls = Tls::new(settings(&store("key", file.to_str().unwrap())).unwrap());
    fails(tls.configs(), "No such file");
    fs::copy(path("broker.pem"), &file).unwrap();
    let first = tls.configs().unwrap();
    assert!(Arc::ptr_eq(&first, &tls.configs().unwrap()));
    let renewed = fs::read(path("renewed.pem")).unwrap();
    fs::write(&file, &renewed[..renewed.len() / 2]).unwrap();
    assert!(Arc::ptr_eq(&first.identity, &tls.configs().unwrap().identity));
    fs::write(&file, renewed).unwrap();
    handshake(&tls.configs().unwrap(), &showing("alice.pem", ""), "renewed").unwrap();
}

/// Its calls block while the test holds the lock.
#[derive(Debug)]
struct Volume(Arc<tokio::sync::Mutex<()>>);

impl Files for Volume {
    fn metadata(&self, path: &Path) -> std::io::Result<fs::Metadata> {
        drop(self.0.blocking_lock());
        fs::metadata(path)
    }
}

#[tokio::test(start_paused = true)]
async fn while_the_volume_hangs_the_last_stores_count_unless_the_settings_have_changed() {
    let keys = format!("{} | {}", store("key", "broker.pem"), store("trust", "ca.pem"));
    let (tls, volume) = (Arc::new(Tls::new(settings(&keys).unwrap())), Arc::default());
    let loaded = tls.configs().unwrap();
    tls.use_files(Volume(Arc::clone(&volume)));

    let _hanging = volume.lock().await;
    assert!(Arc::ptr_eq(&loaded, &tls.current().await.unwrap()));
    tls.reconfigure(settings(&format!("{keys} | client.auth=required")).unwrap());
    fails(tls.current().await, "not responding");
}

#[test]
fn a_replaced_file_must_keep_the_names() {
    let file = tempfile::Builder::new().suffix(".pem").tempfile().unwrap();
    let keys = store("key", file.path().to_str().unwrap());
    let tls = Tls::new(settings(&keys).unwrap());
    let install = |name| {
        fs::copy(path(name), &file).unwrap();
        tls.configs().unwrap()
    };
    let first = install("renewed.pem");
    for other in ["v1.pem", "broker.pem"] {
        assert!(Arc::ptr_eq(&first.identity, &install(other).identity), "{other}");
    }
    tls.reconfigure(settings(&format!("{keys} | allow.dn.changes=true | allow.san.changes=true")).unwrap());
    assert!(!Arc::ptr_eq(&tls.configs().unwrap().identity, &install("v1.pem").identity));
}

#[test]
fn an_authority_is_withdrawn_also_while_the_keystore_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let [keys, trust] = ["keys.pem", "trust.pem"].map(|name| dir.path().join(name).display().to_string());
    let tls = Tls::new(
        settings(&format!("{} | {} | client.auth=required", store("key", &keys), store("trust", &trust))).unwrap(),
    );
    let install = |keystore, truststore| {
        fs::copy(path(keystore), &keys).unwrap();
        fs::copy(path(truststore), &trust).unwrap();
        let mut alice = showing("alice.pem", "");
        let shown = alice.client.client_auth_cert_resolver.resolve(&[], &[SignatureScheme::ECDSA_NISTP256_SHA256]);
        Arc::make_mut(&mut alice.client).client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(shown.unwrap()));
        principal(&tls.configs().unwrap(), &alice)
    };
    install("broker.pem", "ca.pem").unwrap();
    fails(install("v1.pem", "foreign.pem"), "no authority");
}

#[test]
fn a_truststore_whose_subjects_fill_more_than_a_message_admits_clients() {
    let file = tempfile::Builder::new().suffix(".pem").tempfile().unwrap();
    fs::write(&file, fs::read_to_string(path("ca.pem")).unwrap().repeat(5000)).unwrap();
    for protocol in PROTOCOLS {
        let keys = format!("client.auth=required | {protocol} | {}", store("trust", file.path().to_str().unwrap()));
        assert_eq!(principal(&showing("broker.pem", &keys), &showing("alice.pem", "")).unwrap(), "CN=alice,O=shop");
    }
}

#[test]
fn a_node_judges_its_own_certificate_as_its_peers_do() {
    let judge = |file, keys, host| showing(file, keys).check_own_certificate(host);
    judge("broker.pem", "client.auth=required", Some("localhost")).unwrap();
    fails(judge("broker.pem", "", Some("other")), "No name matching other");
    judge("broker.pem", "endpoint.identification.algorithm=", Some("other")).unwrap();
    judge("broker.pem", "endpoint.identification.algorithm=none", Some("localhost")).unwrap();
    fails(judge("broker.pem", "endpoint.identification.algorithm=none", Some("other")), "No name matching other");
    fails(judge("alice.pem", "", None), "extendedKeyUsage lacks serverAuth");
    fails(judge("foreign.pem", "", None), "no authority");
    load("").unwrap().check_own_certificate(Some("localhost")).unwrap();
}

#[test]
fn a_new_certificate_keeps_the_names_unless_changes_are_allowed() {
    let kept = |old, keys, new| showing(old, keys).check_names_are_kept(&showing(new, ""));
    kept("broker.pem", "", "renewed.pem").unwrap();
    fails(kept("renewed.pem", "", "broker.pem"), "SubjectAltNames");
    kept("renewed.pem", "allow.san.changes=true", "broker.pem").unwrap();
    fails(kept("v1.pem", "", "broker.pem"), "DistinguishedName");
    kept("v1.pem", "allow.dn.changes=true", "broker.pem").unwrap();
}
