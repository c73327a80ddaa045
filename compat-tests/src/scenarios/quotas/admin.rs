//! DescribeClientQuotas (key 48) and AlterClientQuotas (key 49).

use kafka_protocol::messages::{DescribeClientQuotasRequest, describe_client_quotas_request::ComponentData};

use super::{altering_quotas, first_node_as, set_quotas, until_metadata_is_applied};
use crate::{Outcome, context::Context, raw::text};

/// Entity type, match type and name.
type QuotaComponent = (&'static str, i8, Option<&'static str>);

fn describing_quotas(components: &[QuotaComponent]) -> DescribeClientQuotasRequest {
    let components = components.iter().map(|(kind, match_type, name)| {
        ComponentData::default().with_entity_type(text(kind)).with_match_type(*match_type).with_match(name.map(text))
    });
    DescribeClientQuotasRequest::default().with_components(components.collect())
}

pub(super) fn alter_quotas(context: &mut Context<'_>) -> Outcome {
    let mut connection = first_node_as(context, "compat")?;
    let rate = "producer_byte_rate=1000";
    for version in 0..=1 {
        let cases: [(&str, &[(&str, &str)]); 22] = [
            ("nothing", &[]),
            ("no-quotas", &[("user=a", "")]),
            ("set", &[("user=a", "consumer_byte_rate=5 request_percentage=0.5 controller_mutation_rate=1.5")]),
            ("remove", &[("user=a", "consumer_byte_rate")]),
            ("remove-absent-and-unknown", &[("user=a", "producer_byte_rate unknown")]),
            ("no-entity", &[("", rate)]),
            ("unknown-type", &[("group=a", rate)]),
            ("empty-name", &[("client-id=", rate)]),
            ("type-twice", &[("user=b user=a", "")]),
            ("entity-twice", &[("user=a", rate), ("user=a", rate)]),
            ("key-twice", &[("user=a client-id", "request_percentage=1 request_percentage=2")]),
            ("ip-with-user", &[("user=a ip", rate)]),
            ("invalid-ip", &[("ip=::x::", "connection_creation_rate=5")]),
            ("byte-rate-of-an-ip", &[("ip=127.0.0.9", rate)]),
            ("connection-rate-of-a-user", &[("user=a", "connection_creation_rate=5")]),
            ("unknown-key", &[("user=a", "consumer_byte_rate=9 unknown=1")]),
            ("zero", &[("user=a", "request_percentage=0")]),
            ("not-finite", &[("user=a", "request_percentage=NaN")]),
            ("fraction", &[("user=a", "producer_byte_rate=1.5")]),
            ("beyond-long", &[("user=a", "producer_byte_rate=1e19")]),
            ("beyond-int", &[("ip", "connection_creation_rate=3e9")]),
            ("one-of-two-fails", &[("user=b", "producer_byte_rate=-1"), ("user=a", "request_percentage=2.5")]),
        ];
        for (step, changes) in cases {
            context.ask(format!("v{version}:{step}"), &mut connection, version, &altering_quotas(changes))?;
        }
        let validated = altering_quotas(&[("user=a", "consumer_byte_rate=3")]).with_validate_only(true);
        context.ask(format!("v{version}:validate-only"), &mut connection, version, &validated)?;
        until_metadata_is_applied(context)?;
        let of_user = describing_quotas(&[("user", 0, Some("a"))]);
        context.ask(format!("v{version}:result"), &mut connection, version, &of_user)?;
        set_quotas(context, &[("user=a", "producer_byte_rate request_percentage controller_mutation_rate")])?;
        context.ask(format!("v{version}:removed"), &mut connection, version, &of_user)?;
    }
    Ok(())
}

pub(super) fn describe_quotas(context: &mut Context<'_>) -> Outcome {
    let clients = ["user", "user=a", "client-id", "client-id=c", "user=a client-id=c", "user=a client-id"];
    let addresses = ["ip", "ip=127.0.0.9"];
    set_quotas(context, &clients.map(|entity| (entity, "producer_byte_rate=1e9")))?;
    set_quotas(context, &addresses.map(|entity| (entity, "connection_creation_rate=1000")))?;
    let cases: [(&str, &[QuotaComponent]); 15] = [
        ("all", &[]),
        ("one-user", &[("user", 0, Some("a"))]),
        ("unknown-user", &[("user", 0, Some("b"))]),
        ("default-user", &[("user", 1, None)]),
        ("any-client", &[("client-id", 2, None)]),
        ("user-and-client", &[("user", 0, Some("a")), ("client-id", 1, None)]),
        ("any-ip", &[("ip", 2, None)]),
        ("empty-type", &[("", 2, None)]),
        ("unknown-type", &[("group", 2, None)]),
        ("type-twice", &[("user", 2, None), ("user", 1, None)]),
        ("ip-with-user", &[("user", 2, None), ("ip", 2, None)]),
        ("exact-without-name", &[("user", 0, None)]),
        ("default-with-name", &[("user", 1, Some("a"))]),
        ("any-with-name", &[("user", 2, Some("a"))]),
        ("unknown-match-type", &[("user", 3, None)]),
    ];
    let mut connection = first_node_as(context, "compat")?;
    for (version, is_strict) in [(0, false), (1, false), (1, true)] {
        for (step, components) in cases {
            let request = describing_quotas(components).with_strict(is_strict);
            context.ask(format!("v{version}:strict-{is_strict}:{step}"), &mut connection, version, &request)?;
        }
    }
    set_quotas(context, &clients.map(|entity| (entity, "producer_byte_rate")))?;
    set_quotas(context, &addresses.map(|entity| (entity, "connection_creation_rate")))
}
