//! Delegation tokens (KIP-48). All functions retry their request as [`Client::operation`] does.

use bytes::Bytes;
use kafka_protocol::{
    messages::{
        CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
        ExpireDelegationTokenRequest, RenewDelegationTokenRequest, create_delegation_token_request::CreatableRenewers,
        describe_delegation_token_request::DescribeDelegationTokenOwner,
        describe_delegation_token_response::DescribedDelegationToken,
    },
    protocol::Request,
};
use milena_protocol::principal::Principal;

use crate::client::{Client, Error, To, check, text};

/// Creates a token for `owner`, or for the client itself.
pub async fn create(
    client: &mut Client,
    owner: Option<&Principal>,
    renewers: &[Principal],
    max_lifetime_ms: i64,
) -> Result<CreateDelegationTokenResponse, Error> {
    let renewers = renewers.iter().map(|it| {
        CreatableRenewers::default().with_principal_type(text(it.principal_type())).with_principal_name(text(it.name()))
    });
    let mut request =
        CreateDelegationTokenRequest::default().with_renewers(renewers.collect()).with_max_lifetime_ms(max_lifetime_ms);
    if let Some(owner) = owner {
        request.owner_principal_type = Some(text(owner.principal_type()));
        request.owner_principal_name = Some(text(owner.name()));
    }
    send(client, "createDelegationToken", request, |response| response.error_code).await
}

/// Returns the new time of expiry.
pub async fn renew(client: &mut Client, hmac: Bytes, period_ms: i64) -> Result<i64, Error> {
    let request = RenewDelegationTokenRequest::default().with_hmac(hmac).with_renew_period_ms(period_ms);
    Ok(send(client, "renewDelegationToken", request, |response| response.error_code).await?.expiry_timestamp_ms)
}

/// Returns the new time of expiry.
pub async fn expire(client: &mut Client, hmac: Bytes, period_ms: i64) -> Result<i64, Error> {
    let request = ExpireDelegationTokenRequest::default().with_hmac(hmac).with_expiry_time_period_ms(period_ms);
    Ok(send(client, "expireDelegationToken", request, |response| response.error_code).await?.expiry_timestamp_ms)
}

/// The tokens of these owners. Without owners, all tokens that the client may describe.
pub async fn describe(client: &mut Client, owners: &[Principal]) -> Result<Vec<DescribedDelegationToken>, Error> {
    let wanted = owners.iter().map(|owner| {
        DescribeDelegationTokenOwner::default()
            .with_principal_type(text(owner.principal_type()))
            .with_principal_name(text(owner.name()))
    });
    let request = DescribeDelegationTokenRequest::default().with_owners((!owners.is_empty()).then(|| wanted.collect()));
    Ok(send(client, "describeDelegationToken", request, |response| response.error_code).await?.tokens)
}

async fn send<R: Request + Clone>(
    client: &mut Client,
    operation: &str,
    request: R,
    error_code: fn(&R::Response) -> i16,
) -> Result<R::Response, Error> {
    let attempt = async |client: &mut Client| {
        let response = client.call(To::Any, |_| request.clone()).await?;
        check(error_code(&response), None).map(|()| response)
    };
    client.operation(operation, attempt).await
}
