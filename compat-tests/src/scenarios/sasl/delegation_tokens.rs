//! CreateDelegationToken, RenewDelegationToken, ExpireDelegationToken and DescribeDelegationToken (38-41).

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    ExpireDelegationTokenRequest, RenewDelegationTokenRequest, create_delegation_token_request::CreatableRenewers,
    describe_delegation_token_request::DescribeDelegationTokenOwner,
};
use serde_json::json;

use super::{SASL_LISTENERS, log_in};
use crate::{
    Outcome,
    context::Context,
    raw::{Connection, text},
    scenarios::{Scenario, with},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("sasl/tokens-from-creation-to-removal", SASL_LISTENERS, life),
    with("sasl/tokens-refused", SASL_LISTENERS, refusals),
];

fn life(context: &mut Context<'_>) -> Outcome {
    let (mut alice, mut bob, mut carol) = (user(context, "alice")?, user(context, "bob")?, user(context, "carol")?);
    for version in 1..=3 {
        let (step, older) = (|name: &str| format!("v{version}:{name}"), version.min(2));
        let token = context.ask(step("create"), &mut alice, version, &create("User", "bob"))?.ok_or("no token")?;
        let spans = [token.expiry_timestamp_ms, token.max_timestamp_ms].map(|end| end - token.issue_timestamp_ms);
        context.record(step("spans"), json!(spans));
        let mechanism = if version == 1 { "SCRAM-SHA-256" } else { "SCRAM-SHA-512" };
        let options = options_of(&token);
        let mut holder =
            context.until("the token is known", |context| Ok(log_in(context, mechanism, &options)?.ok()))?;
        ask_all(context, &step("by-token"), &mut holder, version, &token.hmac)?;
        for (name, owners) in [("renewer", &["bob"][..]), ("stranger", &["dave"]), ("nobody", &[])] {
            context.ask(step(&format!("describe-{name}")), &mut alice, version, &describe(owners))?;
        }
        context.ask(step("stranger-describes"), &mut carol, version, &describe(&["alice"]))?;
        for (name, connection) in [("stranger", &mut carol), ("renewer", &mut bob)] {
            context.ask(step(&format!("{name}-renews")), connection, older, &renew(&token.hmac))?;
            context.ask(step(&format!("{name}-expires")), connection, older, &expire(&token.hmac))?;
        }
        let error = context.until("the token is gone", |context| Ok(log_in(context, mechanism, &options)?.err()))?;
        context.record(step("removed"), json!(error.to_string()));
    }
    Ok(())
}

fn refusals(context: &mut Context<'_>) -> Outcome {
    let unknown = Bytes::from_static(b"unknown");
    ask_all(context, "anonymous", &mut context.connect()?, 3, &unknown)?;
    let mut carol = user(context, "carol")?;
    context.ask("renewer-is-no-user", &mut carol, 3, &create("Group", "staff"))?;
    context.ask("renew-unknown", &mut carol, 2, &renew(&unknown))?;
    context.ask("expire-unknown", &mut carol, 2, &expire(&unknown))?;
    let brief = create("User", "carol")
        .with_owner_principal_type(Some(text("User")))
        .with_owner_principal_name(Some(text("erin")))
        .with_max_lifetime_ms(1);
    context.ask("for-another-user-denied", &mut carol, 3, &brief)?;
    let token = context.ask("for-another-user", &mut user(context, "bob")?, 3, &brief)?.ok_or("no token")?;
    const DELEGATION_TOKEN_EXPIRED: i16 = 66;
    context.until("the token expires", |_| {
        Ok(carol
            .call(2, &renew(&token.hmac))?
            .response()
            .filter(|answer| answer.error_code == DELEGATION_TOKEN_EXPIRED))
    })?;
    context.ask("shorten-expired", &mut carol, 2, &expire(&token.hmac).with_expiry_time_period_ms(1))?;
    context.ask("remove-expired", &mut carol, 2, &expire(&token.hmac))?;
    Ok(())
}

fn ask_all(context: &mut Context<'_>, step: &str, connection: &mut Connection, version: i16, hmac: &Bytes) -> Outcome {
    context.ask(format!("{step}:create"), connection, version, &create("User", "bob"))?;
    context.ask(format!("{step}:renew"), connection, version.min(2), &renew(hmac))?;
    context.ask(format!("{step}:expire"), connection, version.min(2), &expire(hmac))?;
    context.ask(format!("{step}:describe"), connection, version, &describe(&[]).with_owners(None))?;
    Ok(())
}

fn user(context: &Context<'_>, name: &str) -> Outcome<Connection> {
    Ok(log_in(context, "PLAIN", &format!("username={name} password=pencil"))??)
}

fn options_of(token: &CreateDelegationTokenResponse) -> String {
    format!("username='{}' password='{}' tokenauth=true", token.token_id, STANDARD.encode(&token.hmac))
}

fn create(renewer_type: &str, renewer: &str) -> CreateDelegationTokenRequest {
    let renewer =
        CreatableRenewers::default().with_principal_type(text(renewer_type)).with_principal_name(text(renewer));
    CreateDelegationTokenRequest::default().with_renewers(vec![renewer]).with_max_lifetime_ms(-1)
}

fn renew(hmac: &Bytes) -> RenewDelegationTokenRequest {
    RenewDelegationTokenRequest::default().with_hmac(hmac.clone()).with_renew_period_ms(-1)
}

fn expire(hmac: &Bytes) -> ExpireDelegationTokenRequest {
    ExpireDelegationTokenRequest::default().with_hmac(hmac.clone()).with_expiry_time_period_ms(-1)
}

fn describe(owners: &[&str]) -> DescribeDelegationTokenRequest {
    let owner = |name: &&str| {
        DescribeDelegationTokenOwner::default().with_principal_type(text("User")).with_principal_name(text(name))
    };
    DescribeDelegationTokenRequest::default().with_owners(Some(owners.iter().map(owner).collect()))
}
