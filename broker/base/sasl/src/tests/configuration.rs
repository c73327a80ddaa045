//! JAAS, and configurations that are refused.

use super::{ALICE, SCRAM, configure, keys, login, module};
use crate::jaas::{JaasFile, Modules};
use crate::mechanism::Mechanism::{Gssapi, Plain};
use crate::settings::Settings;
use crate::{JvmOptions, Login, Server};

fn jvm(options: &str) -> JvmOptions {
    JvmOptions::of_node(&[("KAFKA_OPTS".to_owned(), options.to_owned())]).unwrap()
}

fn password(listener: &str, set: &[(&str, &str)], file: Option<&JaasFile>) -> Option<String> {
    let modules = Modules::of_listener(listener, Settings::of(&keys(set), Plain).ok()?, file, &jvm("")).ok()?;
    modules.option(Plain, "password").map(str::to_owned)
}

#[test]
fn values_are_read_as_java_reads_them() {
    for (options, expected) in [
        ("password = a-b_$.c", "a-b_$.c"),
        (r#"password="a;b//c'{}=""#, "a;b//c'{}="),
        (r#"password='\"\\\t\101\477'"#, "\"\\\tA'7"),
        ("/* password=a **/ password=b // password=c\n", "b"),
    ] {
        assert_eq!(password("A", &[("plain.sasl.jaas.config", &module(Plain, options))], None).unwrap(), expected);
    }
}

/// `Accepted.java` beside the table tells how it is made.
#[test]
fn files_are_read_as_java_reads_them() {
    let table = include_str!("../../../../clients/tools/golden/accepted.txt");
    let cases: Vec<&str> = table.lines().filter_map(|line| line.strip_prefix("jaas-file\t")).collect();
    assert!(!cases.is_empty());
    for case in cases {
        let (latin1, expected): (String, Vec<String>) = serde_json::from_str(case).unwrap();
        let file = JaasFile::parse(latin1.chars().map(|char| char as u8).collect::<Vec<_>>()).expect(case);
        let modules = Modules::of_client(Settings::of(&keys(&[]), Plain).unwrap(), Some(&file), &jvm("")).expect(case);
        let options = modules.with_prefix(Plain, "").into_iter();
        let mut found: Vec<String> = options.map(|(name, value)| format!("{name}={}", value.expose())).collect();
        found.sort();
        assert_eq!(found, expected, "{case}");
    }
}

#[test]
fn an_error_in_a_file_names_its_line() {
    let error = JaasFile::parse("// a\rKafkaClient {\r\n  a.Module required\n  a=b\n};\n").unwrap_err();
    assert_eq!(error.0, "line 5: JAAS config entry not terminated by semi-colon");
}

#[test]
fn the_key_wins_over_the_listeners_section_and_that_over_the_common_one() {
    let [common, own, key] = ["'${common}'", "own", "key"].map(|word| module(Plain, &format!("password={word}")));
    let text = format!("KafkaServer {{ {common} }};\na.KafkaServer {{ {own} }};\nClient {{ of.ZooKeeper required; }};");
    let file = JaasFile::parse(&text).unwrap();
    assert_eq!(password("A", &[("plain.sasl.jaas.config", &key)], Some(&file)).unwrap(), "key");
    assert_eq!(password("A", &[("sasl.jaas.config", &key)], Some(&file)).unwrap(), "own");
    assert_eq!(password("B", &[], Some(&file)), None, "the property is not set");
    assert_eq!(password("B", &[], Some(&file.with_properties(&jvm("-Dcommon=set")))).unwrap(), "set");
}

#[test]
fn jvm_options_limit_login_modules() {
    let set = keys(&[("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", &module(Plain, ALICE))]);
    let is_allowed = |options: &str| {
        let options = options.replace("-D", "-Dorg.apache.kafka.").replace("PLAIN", Plain.login_module());
        Login::of_client(&set, None, &jvm(&options)).is_ok()
    };
    assert!(is_allowed("-Dallowed.login.modules=a,PLAIN -Ddisallowed.login.modules=PLAIN"));
    assert!(!is_allowed("-Dallowed.login.modules=a") && !is_allowed("-Ddisallowed.login.modules=PLAIN"));
}

#[test]
fn cve_2023_25194_and_cve_2025_27819_no_foreign_class_is_accepted() {
    for (key, value) in [
        ("plain.sasl.jaas.config", "com.sun.security.auth.module.JndiLoginModule required;"),
        ("plain.sasl.jaas.config", "com.sun.security.auth.module.LdapLoginModule required;"),
        ("plain.sasl.server.callback.handler.class", "my.Handler"),
        ("principal.builder.class", "my.Builder"),
        ("sasl.enabled.mechanisms", "PLAIN,DIGEST-MD5"),
    ] {
        assert!(configure(&[(key, value)]).unwrap_err().0.contains("is not supported"), "{value}");
    }
}

/// None of these gets as far as the library.
#[test]
fn kerberos_options_that_cannot_be_honoured_are_refused() {
    const KEYTAB: &str = "useKeyTab=true keyTab=file principal=kafka";
    let server = |options: &str, properties| {
        let set = keys(&[("gssapi.sasl.jaas.config", &module(Gssapi, options))]);
        Server::configure("A", &set, None, &jvm(properties)).unwrap_err().0
    };
    let client = |options: &str| {
        let set = keys(&[("sasl.jaas.config", &module(Gssapi, options)), ("sasl.kerberos.service.name", "kafka")]);
        Login::of_client(&set, None, &jvm("")).unwrap_err().0
    };
    for (error, reason) in [
        (configure(&[("sasl.enabled.mechanisms", "PLAIN,GSSAPI")]).unwrap_err().0, "must have one com.sun."),
        (server(KEYTAB, ""), "needs storeKey=true. GSSAPI is Kafka's default"),
        (server("useKeyTab=true keyTab=file storeKey=true principal=*", ""), "the name of one principal"),
        (server("useTicketCache=true principal=kafka", ""), "needs useKeyTab=true"),
        (server(KEYTAB, "-Djava.security.krb5.realm=SHOP"), "realm is not supported"),
        (server(KEYTAB, "-Djava.security.krb5.conf=/absent"), "cannot read /absent"),
        (server(KEYTAB, "-Djava.security.krb5.conf=/dev/null"), "has no effect on the Kerberos library"),
        (client("keyTab=file principal=ann"), "keyTab needs useKeyTab=true"),
        (client("ticketCache=file"), "ticketCache needs useTicketCache=true"),
        (client("useTicketCache=true serviceName=other"), "but sasl.kerberos.service.name is kafka"),
        (client("useTicketCache=true isInitiator=false"), "isInitiator=true"),
        (client("useFirstPass=true"), "useFirstPass is not supported"),
    ] {
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn cve_2023_24619_errors_and_debug_output_show_no_secret() {
    let server = configure(&[("delegation.token.secret.key", "pencil")]).unwrap();
    let mut shown = format!("{server:?} {:?} {:?}", login(Plain, ALICE), login(SCRAM, ALICE));
    for options in ["password='a'pencil", "password='pencil", "password=a; pencil"] {
        shown += &configure(&[("plain.sasl.jaas.config", &module(Plain, options))]).unwrap_err().0;
    }
    assert!(!shown.contains("pencil"), "{shown}");
}
