//! `kafka-delegation-tokens.sh` (`org.apache.kafka.tools.DelegationTokenCommand`).

use base64::{Engine as _, prelude::BASE64_STANDARD};
use jiff::{Timestamp, tz::TimeZone};
use milena_client::{Client, tokens};
use milena_protocol::principal::Principal;

use crate::{
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value},
    shell::{End, Shell},
    table::padded,
};

const OWNER: &str = "owner-principal";
const RENEWER: &str = "renewer-principal";
const MAX_LIFE: &str = "max-life-time-period";
const RENEW_PERIOD: &str = "renew-time-period";
const EXPIRY_PERIOD: &str = "expiry-time-period";

pub(super) const OPTIONS: [Opt; 12] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    flag(&["create"], "Create a token."),
    flag(&["renew"], "Renew a token."),
    flag(&["expire"], "Expire a token."),
    flag(&["describe"], "Show the tokens that you are authorized to describe."),
    value(
        &[OWNER],
        "User:name",
        "With --create: the token's owner, if it is not you. With --describe: show only tokens of this principal.",
    ),
    value(&[RENEWER], "User:name", "create: a principal that may renew the token. May be repeated."),
    value(
        &[MAX_LIFE],
        "milliseconds",
        "create: the maximum lifetime; -1 uses the broker's delegation.token.max.lifetime.ms.",
    ),
    value(
        &[RENEW_PERIOD],
        "milliseconds",
        "renew: the time until the token expires; -1 uses the broker's delegation.token.expiry.time.ms.",
    ),
    value(
        &[EXPIRY_PERIOD],
        "milliseconds",
        "expire: the time until the token expires; -1 removes the token immediately.",
    ),
    value(&["hmac"], "base64", "renew, expire: the HMAC of the token."),
];

const HEADERS: [&str; 8] = ["TOKENID", "HMAC", "OWNER", "REQUESTER", "RENEWERS", "ISSUEDATE", "EXPIRYDATE", "MAXDATE"];
const WIDTHS: [usize; 8] = [15, 30, 15, 15, 25, 15, 15, 15];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to create, renew, expire, or describe delegation tokens.";
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
    let Some(action) = options.only_one_of(&["create", "renew", "expire", "describe"]) else {
        return Err(options.usage("Command must include exactly one action: --create, --renew, --expire or --describe"));
    };
    let mut client = shell.client(&options)?;
    options.required("command-config")?;
    options.excludes("create", &["hmac", RENEW_PERIOD, EXPIRY_PERIOD])?;
    options.excludes("renew", &[RENEWER, MAX_LIFE, EXPIRY_PERIOD, OWNER])?;
    options.excludes("expire", &[MAX_LIFE, RENEW_PERIOD, OWNER])?;
    options.excludes("describe", &["hmac", MAX_LIFE, RENEW_PERIOD, EXPIRY_PERIOD])?;
    match action {
        "create" => create(&mut client, &options, shell).await,
        "describe" => describe(&mut client, &principals(&options, OWNER)?, shell).await,
        _ => renew_or_expire(&mut client, action, &options, shell).await,
    }
}

async fn create(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let (life_ms, renewers) = (milliseconds(options, MAX_LIFE)?, principals(options, RENEWER)?);
    let listed = list(&renewers);
    shell.say(format_args!("Calling create token operation with renewers :{listed} , max-life-time-period :{life_ms}"));
    let owners = principals(options, OWNER)?;
    let token = tokens::create(client, owners.first(), &renewers, life_ms).await.map_err(End::of_class)?;
    shell.say(format_args!("Created delegation token with tokenId : {}", token.token_id));
    shell.say(row(HEADERS));
    shell.say(row([
        &token.token_id,
        &BASE64_STANDARD.encode(&token.hmac),
        Principal::new(&token.principal_type, &token.principal_name).as_str(),
        Principal::new(&token.token_requester_principal_type, &token.token_requester_principal_name).as_str(),
        &listed,
        &date(token.issue_timestamp_ms),
        &date(token.expiry_timestamp_ms),
        &date(token.max_timestamp_ms),
    ]));
    Ok(())
}

async fn renew_or_expire(client: &mut Client, action: &str, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let hmac = options.required("hmac")?;
    let period_ms = milliseconds(options, if action == "renew" { RENEW_PERIOD } else { EXPIRY_PERIOD })?;
    shell.say(format_args!("Calling {action} token operation with hmac :{hmac} , {action}-time-period :{period_ms}"));
    let hmac = BASE64_STANDARD.decode(hmac).map_err(|_| End::failed("The value of --hmac is not base64"))?.into();
    let expiry = if action == "renew" {
        tokens::renew(client, hmac, period_ms).await
    } else {
        tokens::expire(client, hmac, period_ms).await
    };
    let expiry = expiry.map_err(End::of_class)?;
    shell.say(format_args!("Completed {action} operation. New expiry date : {}", date(expiry)));
    Ok(())
}

async fn describe(client: &mut Client, owners: &[Principal], shell: &mut Shell) -> Result<(), End> {
    let whom = if owners.is_empty() { "current user.".to_owned() } else { format!("owners: {}", list(owners)) };
    shell.say(format_args!("Calling describe token operation for {whom}"));
    let tokens = tokens::describe(client, owners).await.map_err(End::of_class)?;
    shell.say(format_args!("Total number of tokens : {}{}", tokens.len(), row(HEADERS)));
    for token in tokens {
        let renewers = token.renewers.iter().map(|one| Principal::new(&one.principal_type, &one.principal_name));
        shell.say(row([
            &token.token_id,
            &BASE64_STANDARD.encode(&token.hmac),
            Principal::new(&token.principal_type, &token.principal_name).as_str(),
            Principal::new(&token.token_requester_principal_type, &token.token_requester_principal_name).as_str(),
            &list(&renewers.collect::<Vec<_>>()),
            &date(token.issue_timestamp),
            &date(token.expiry_timestamp),
            &date(token.max_timestamp),
        ]));
    }
    Ok(())
}

fn milliseconds(options: &Options, name: &str) -> Result<i64, End> {
    options.required(name)?;
    Ok(options.parsed(name)?.unwrap_or_default())
}

fn principals(options: &Options, name: &str) -> Result<Vec<Principal>, End> {
    let invalid = |text| End::failed(format!("expected a string in format principalType:principalName but got {text}"));
    options.values(name).into_iter().map(|text| Principal::parse(text.trim()).ok_or_else(|| invalid(text))).collect()
}

fn list(principals: &[Principal]) -> String {
    format!("[{}]", principals.iter().map(Principal::as_str).collect::<Vec<_>>().join(", "))
}

/// Kafka's tool begins every row with a line break.
fn row(cells: [&str; 8]) -> String {
    let cells: Vec<_> = cells.into_iter().zip(WIDTHS).map(|(cell, width)| padded(cell, width)).collect();
    format!("\n{}", cells.join(" "))
}

/// Local time, to the minute.
fn date(timestamp_ms: i64) -> String {
    let time = Timestamp::from_millisecond(timestamp_ms).unwrap_or(Timestamp::MAX);
    time.to_zoned(TimeZone::system()).strftime("%Y-%m-%dT%H:%M").to_string()
}
