//! Tests the options `--topic` and `--group`.

use milena_doctor::Diagnosis;
use milena_test_nodes::{Nodes, Voters, milena, run};

use super::{assert_evidence, cure, doctor, finding, ids};

pub(crate) const SHOP: &str = r#"security.protocol=SASL_PLAINTEXT
    sasl.mechanism=PLAIN
    sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="shop" password="secret";"#;

#[test]
fn a_missing_acl_is_named_and_its_command_adds_it() {
    let mut nodes = Nodes::new(1, Voters::Fixed);
    let secure = nodes.add_listener(1, "SECURE", "SASL_PLAINTEXT");
    nodes.set_all(
        r#"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
           super.users=User:ANONYMOUS
           sasl.enabled.mechanisms=PLAIN
           listener.name.secure.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_shop="secret";"#,
    );
    nodes.start_all();
    for (topic, operation) in
        [("hidden", "Create"), ("seen", "Describe"), ("read", "Read"), ("written", "Write"), ("new", "All")]
    {
        nodes.run(&format!("acls --add --allow-principal User:shop --operation {operation} --topic {topic}"));
        if topic != "new" {
            nodes.run(&format!("topics --create --topic {topic}"));
        }
    }

    let cure_as_admin = |diagnosis: &Diagnosis, id| {
        let commands = finding(diagnosis, id).commands.iter().map(|it| it.replace(&secure, &nodes.address(1)));
        cure(&commands.collect::<Vec<_>>());
    };
    for (option, id) in [
        ("--topic hidden", "topic-denied"),
        ("--topic seen", "topic-denied"),
        ("--topic read", "topic-not-writable"),
        ("--topic written", "topic-not-readable"),
        ("--topic new", "topic-unknown"),
        ("--group it's;$mine", "group-denied"),
    ] {
        let words = format!("{secure} {option}");
        let diagnosis = doctor(&words, SHOP);
        assert_eq!(ids(&diagnosis), [id], "{diagnosis:#?}");

        cure_as_admin(&diagnosis, id);
        assert_eq!(doctor(&words, SHOP).report.findings, []);
    }

    // A producer or a consumer passes. Without a topic, the question is about the cluster, which it may not see.
    assert_eq!(doctor(&format!("{secure} --topic read"), SHOP).exit_code(), 0);
    assert_eq!(doctor(&secure, SHOP).exit_code(), 3);
    let report = doctor(&secure, SHOP).report;
    for check in ["quorum", "configs", "disks", "refusals"] {
        let skipped = report.skipped.iter().find(|skipped| skipped.check == check);
        assert!(skipped.is_some_and(|it| it.reason.contains("authorization failed")), "{check}: {report:#?}");
        assert!(!report.checked.contains(&check));
    }
    assert_eq!(nodes.run("topics --list"), "hidden\nnew\nread\nseen\nwritten\n", "the doctor has created a topic");

    // The reported refusals include the denials of applications, but not those of the doctor.
    assert_eq!(doctor(&nodes.address(1), "").report.findings, []);
    let file = nodes.dir().join("shop.properties");
    std::fs::write(&file, format!("{SHOP}\nclient.id=till")).unwrap();
    let words = format!("configs --bootstrap-server {secure} --describe --topic read --command-config");
    run(milena().args(words.split(' ')).arg(file));

    let diagnosis = doctor(&nodes.address(1), "");
    assert_evidence(&diagnosis, "clients-refused", "User:shop, till");
    assert_evidence(&diagnosis, "clients-refused", "(read)");
}
