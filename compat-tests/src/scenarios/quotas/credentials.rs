//! DescribeUserScramCredentials (key 50) and AlterUserScramCredentials (key 51).

use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
    alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion},
    describe_user_scram_credentials_request::UserName,
};

use super::{first_node_as, until_metadata_is_applied};
use crate::{Outcome, context::Context, raw::text};

pub(super) fn scram_credentials(context: &mut Context<'_>) -> Outcome {
    let delete = |user, mechanism| ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(mechanism);
    let set = |user, mechanism, iterations| {
        let salted = vec![1; if mechanism == 2 { 64 } else { 32 }];
        let upsertion =
            ScramCredentialUpsertion::default().with_salt("s\0lt".into()).with_salted_password(salted.into());
        upsertion.with_name(text(user)).with_mechanism(mechanism).with_iterations(iterations)
    };
    let mut connection = context.connect()?;
    for (step, deletions, upsertions) in [
        ("nothing", vec![], vec![]),
        ("create", vec![], vec![set("a", 1, 4096), set("b", 2, 16384), set("c", 1, 5000)]),
        ("second-mechanism-and-replace", vec![], vec![set("a", 2, 8192), set("b", 2, 10000)]),
        ("delete", vec![delete("c", 1)], vec![]),
        ("delete-invalid", vec![delete("c", 1), delete("b", 1), delete("", 1), delete("a", 0)], vec![]),
        ("set-invalid", vec![], vec![set("", 1, 4096), set("d", 3, 4096), set("e", 1, 4095), set("f", 1, 16385)]),
        ("no-password", vec![], vec![set("d", 1, 4096).with_salted_password("".into())]),
        ("mechanism-twice", vec![delete("a", 1), delete("a", 1)], vec![set("d", 1, 4096), set("d", 1, 4096)]),
        ("delete-and-set", vec![delete("a", 1), delete("d", 1)], vec![set("a", 1, 4096), set("d", 1, 4096)]),
    ] {
        let request = AlterUserScramCredentialsRequest::default().with_deletions(deletions).with_upsertions(upsertions);
        context.ask(format!("alter:{step}"), &mut connection, 0, &request)?;
    }
    until_metadata_is_applied(context)?;
    let mut connection = first_node_as(context, "compat")?;
    for (step, users) in [("null", None), ("empty", Some(vec![])), ("named", Some(vec!["a", "b", "b", "c", ""]))] {
        let users =
            users.map(|users| users.into_iter().map(|user| UserName::default().with_name(text(user))).collect());
        let request = DescribeUserScramCredentialsRequest::default().with_users(users);
        context.ask(format!("describe:{step}"), &mut connection, 0, &request)?;
    }
    Ok(())
}
