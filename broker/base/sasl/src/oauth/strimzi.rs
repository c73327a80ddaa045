//! The callback handlers of Strimzi's OAuth library, release 0.18.1. `docs/internals/decisions/0022-strimzi-oauth.md`
//! has the rules.
//!
//! `options` reads their options, `validator` checks tokens, and `login` gets them.

mod login;
mod options;
mod validator;

pub(crate) use login::provider;
pub(crate) use validator::Rules;
