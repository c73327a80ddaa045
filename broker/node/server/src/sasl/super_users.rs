//! Finds super users whose name a user could choose at an identity provider. This module does no IO.

use milena_metadata::authorizer::Authorizer;

/// The claims that common providers assign, so that users cannot choose them.
const ASSIGNED: [&str; 8] = ["sub", "oid", "uid", "azp", "appid", "cid", "client_id", "clientId"];
/// The claims whose values have an `@`.
const ADDRESSES: [&str; 2] = ["email", "upn"];

/// Returns the text of the warning, without the listener's name. `claim` is the token's claim for the user name.
pub(super) fn warning(authorizer: Option<&Authorizer>, claim: &str) -> Option<String> {
    if ASSIGNED.contains(&claim) {
        return None;
    }
    let users = authorizer?.super_users.iter().map(ToString::to_string).filter(|it| it.starts_with("User:"));
    let reachable: Vec<String> = users.filter(|it| it.contains('@') || !ADDRESSES.contains(&claim)).collect();
    (!reachable.is_empty()).then(|| {
        format!(
            "reads the user name from the claim {claim} of an OAuth token, and super.users contains {}. Anybody who \
             can choose such a name at the identity provider becomes a super user. Prevent users from choosing these \
             names, or change sasl.oauthbearer.sub.claim.name (oauth.username.claim for Strimzi's handler)",
            reachable.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use milena_protocol::principal::Principal;

    use super::*;

    #[test]
    fn only_a_claim_that_could_have_the_name_of_a_super_user_is_reported() {
        for (claim, user, warns) in [
            ("preferred_username", "admin", true),
            ("email", "ann@shop.test", true),
            ("email", "admin", false),
            ("sub", "admin", false),
        ] {
            let authorizer = Authorizer { super_users: [Principal::user(user)].into(), ..Authorizer::default() };
            let warning = warning(Some(&authorizer), claim);
            assert_eq!(warning.is_some_and(|it| it.contains(&format!("User:{user}"))), warns, "{claim} {user}");
        }
    }
}
