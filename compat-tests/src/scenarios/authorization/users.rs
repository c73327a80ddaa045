//! Principals from SASL on a cluster that denies by default, and the permissions for delegation tokens.

use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use serde_json::json;

use super::until_acl_count;
use crate::{
    Outcome,
    cluster::Config,
    context::Context,
    raw::{
        Connection,
        acls::{May, On, allow, create_acls},
        requests::metadata,
        text,
    },
};

/// The nodes and the harness are anonymous.
pub(super) const DENY_BY_DEFAULT: Config = &[
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS;User:root"),
    ("(listeners)", "USERS:SASL_PLAINTEXT"),
    ("sasl.enabled.mechanisms", "PLAIN"),
    (
        "listener.name.users.plain.sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_root=\"secret\" user_alice=\"secret\" \
         user_bob=\"secret\" user_carol=\"secret\";",
    ),
    ("delegation.token.secret.key", "key"),
];

fn connect_as(context: &Context<'_>, user: &str) -> Outcome<Connection> {
    let mut connection = Connection::open(&context.cluster.listener("USERS")[0])?;
    connection.call(1, &SaslHandshakeRequest::default().with_mechanism(text("PLAIN")))?;
    connection.call(2, &SaslAuthenticateRequest::default().with_auth_bytes(format!("\0{user}\0secret").into()))?;
    Ok(connection)
}

pub(super) fn guard_users(context: &mut Context<'_>) -> Outcome {
    let for_owner = CreateDelegationTokenRequest::default()
        .with_owner_principal_type(Some(text("User")))
        .with_owner_principal_name(Some(text("owner")));
    let token = connect_as(context, "root")?.call(3, &for_owner)?.response().ok_or("no token")?.token_id;
    let acls = [
        ("User:alice", May::Read, On::Topic, "alice-"),
        ("User:alice", May::CreateTokens, On::User, "User:owner"),
        ("User:bob", May::DescribeTokens, On::User, "User:owner"),
        ("User:carol", May::Describe, On::DelegationToken, "*"),
    ]
    .map(|(user, operation, resource, name)| {
        allow([127, 0, 0, 1].into(), operation, resource, name).with_principal(text(user))
    });
    context.demand(3, &create_acls(&acls))?;
    until_acl_count(context, &acls[3], 1)?;
    for user in ["root", "alice", "bob", "carol"] {
        let mut connection = connect_as(context, user)?;
        for topic in ["alice-topic", "without-acl"] {
            let answer = connection.call(12, &metadata(&[topic]).with_include_topic_authorized_operations(true))?;
            context.record(format!("{user}:{topic}"), answer.to_json()["topics"].take());
        }
        for version in 1..=3 {
            let all = DescribeDelegationTokenRequest::default().with_owners(None);
            let tokens = connection.call(version, &all)?.response().ok_or("no tokens")?.tokens;
            let is_listed = tokens.iter().any(|found| found.token_id == token);
            context.record(format!("{user}:DescribeDelegationToken:v{version}"), json!(is_listed));
            // Before version 3 a user can ask only for a token of its own.
            let request = if version == 3 { for_owner.clone() } else { CreateDelegationTokenRequest::default() };
            let error = connection.call(version, &request)?.response().ok_or("no token")?.error_code;
            context.record(format!("{user}:CreateDelegationToken:v{version}"), json!(error));
        }
    }
    Ok(())
}
