//! TLS, SASL, certificates, and the refusals that a broker remembers.

use std::{fs, path::Path};

use jiff::{SignedDuration, Timestamp, tz::TimeZone};
use milena_test_nodes::{Nodes, Voters};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use super::{assert_evidence, doctor, finding, ids, until_findings};

pub(crate) type Authority = CertifiedIssuer<'static, KeyPair>;

/// Writes the certificate of a new authority, and returns the properties of a client that trusts it.
pub(crate) fn authority(dir: &Path, name: &str) -> (Authority, String) {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.distinguished_name.push(DnType::CommonName, name);
    let authority =
        CertifiedIssuer::self_signed(parameters, KeyPair::generate().expect("a key")).expect("a certificate");

    let file = dir.join(name);
    fs::write(&file, authority.pem()).expect("the file is written");
    (authority, format!("ssl.truststore.type=PEM\nssl.truststore.location={}", file.display()))
}

/// Gives node 1 a TLS listener, whose certificate for `host` expires in about `days` days.
pub(crate) fn tls_listener(nodes: &mut Nodes, authority: &Authority, name: &str, host: &str, days: i64) -> String {
    let end = (Timestamp::now() + SignedDuration::from_hours(24 * days)).to_zoned(TimeZone::UTC);
    let mut parameters = CertificateParams::new([host.to_owned()]).expect("a host");
    parameters.not_after = rcgen::date_time_ymd(end.year().into(), end.month() as u8, end.day() as u8);
    let key = KeyPair::generate().expect("a key");
    let certificate = parameters.signed_by(&key, authority).expect("a certificate");

    let file = nodes.dir().join(name);
    fs::write(&file, key.serialize_pem() + &certificate.pem()).expect("the file is written");
    nodes.set(1, &format!("listener.name.{}.ssl.keystore.location={}", name.to_lowercase(), file.display()));
    nodes.add_listener(1, name, "SSL")
}

#[track_caller]
fn check(address: &str, properties: &str, id: &str, evidence: &str) {
    let diagnosis = doctor(address, properties);
    assert_eq!((ids(&diagnosis), diagnosis.exit_code()), (vec![id], 2), "{diagnosis:#?}");
    assert_evidence(&diagnosis, id, evidence);
}

#[test]
fn each_failure_of_tls_is_named() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let ((own, truststore), (_, foreign)) = (authority(nodes.dir(), "own"), authority(nodes.dir(), "foreign"));
    let good = tls_listener(&mut nodes, &own, "GOOD", "127.0.0.1", 100);
    let mutual = tls_listener(&mut nodes, &own, "MUTUAL", "127.0.0.1", 100);
    let misnamed = tls_listener(&mut nodes, &own, "MISNAMED", "kafka.example", 10);
    let expired = tls_listener(&mut nodes, &own, "EXPIRED", "127.0.0.1", -2);
    nodes.set(1, &format!("{truststore}\nssl.keystore.type=PEM\nlistener.name.mutual.ssl.client.auth=required"));
    nodes.start_all();
    let tls = format!("security.protocol=SSL\n{truststore}");

    check(&good, "", "tls-required", &good);
    check(&nodes.address(1), &tls, "tls-not-offered", &nodes.address(1));
    check(&good, &format!("security.protocol=SSL\n{foreign}"), "tls-untrusted", "truststore");
    check(&misnamed, &tls, "tls-wrong-name", "127.0.0.1");
    check(&expired, &tls, "tls-expired", "expired");
    check(&mutual, &tls, "tls-refused", "CertificateRequired");

    let librdkafka = format!("security.protocol=ssl\nssl.ca.location={}", nodes.dir().join("own").display());
    let diagnosis = doctor(&good, &librdkafka);
    for (id, listener) in [("certificate-expired", "EXPIRED"), ("certificate-expiring", "MISNAMED")] {
        assert_eq!(finding(&diagnosis, id).evidence.len(), 1);
        assert_evidence(&diagnosis, id, &format!("listener {listener} of broker 1"));
    }
}

#[test]
fn each_failure_of_sasl_is_named_by_both_sides() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let secure = nodes.add_listener(1, "SECURE", "SASL_PLAINTEXT");
    nodes.set_all(
        r#"sasl.enabled.mechanisms=PLAIN
           listener.name.secure.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_shop="right";"#,
    );
    nodes.start_all();
    let login = |mechanism: &str, module: &str, password: &str| {
        format!(
            r#"security.protocol=SASL_PLAINTEXT
               sasl.mechanism={mechanism}
               sasl.jaas.config=org.apache.kafka.common.security.{module} required username="shop" password="{password}";"#
        )
    };
    let plain = |password| login("PLAIN", "plain.PlainLoginModule", password);

    assert_eq!(doctor(&secure, &plain("right")).report.findings, []);
    let librdkafka = "security.protocol=sasl_plaintext\nsasl.mechanisms=PLAIN\nsasl.username=shop\nsasl.password=right";
    assert_eq!(doctor(&secure, librdkafka).exit_code(), 0);
    check(&secure, &plain("mistyped"), "sasl-refused", "Invalid username or password");
    check(&secure, "", "sasl-required", "offers SASL with PLAIN");
    check(&secure, &login("SCRAM-SHA-256", "scram.ScramLoginModule", "right"), "sasl-wrong-mechanism", "[PLAIN]");
    check(&nodes.address(1), &plain("right"), "sasl-not-offered", &nodes.address(1));

    let diagnosis = until_findings(&nodes.address(1), &["clients-refused"]);
    assert_evidence(&diagnosis, "clients-refused", "on listener SECURE");
    assert_eq!(diagnosis.exit_code(), 0);
    assert!(!format!("{diagnosis:?}").contains("mistyped"));
}

#[test]
fn the_default_password_of_bitnami_is_found_until_it_is_changed() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    nodes.add_listener(1, "OLD", "SASL_PLAINTEXT");
    nodes.add_listener(1, "NEW", "SASL_PLAINTEXT");
    let module = "sasl.jaas.config=org.apache.kafka.common.security";
    nodes.set_all(&format!(
        "listener.name.old.sasl.enabled.mechanisms=PLAIN
         listener.name.old.plain.{module}.plain.PlainLoginModule required user_shop=bitnami;
         listener.name.new.sasl.enabled.mechanisms=SCRAM-SHA-256
         listener.name.new.scram-sha-256.{module}.scram.ScramLoginModule required;"
    ));
    nodes.start_all();

    for (password, listeners) in [("bitnami", &["NEW", "OLD"][..]), ("another", &["OLD"])] {
        nodes.run(&format!("configs --alter --user user --add-config SCRAM-SHA-256=[password={password}]"));
        let expected: Vec<_> = listeners.iter().map(|name| format!("listener {name} of broker 1")).collect();
        assert_eq!(until_findings(&nodes.address(1), &["default-password"]).report.findings[0].evidence, expected);
    }
}
