//! The example of RFC 7677, and messages that differ from it.

use milena_metadata::scram::ScramMechanism;

use super::{ALICE, KNOWN, SALT, SCRAM, login, over, server};
use crate::mechanism::MechanismError;
use crate::scram::client::Account;
use crate::scram::server::{Challenge, Lookup};
use crate::secret::Secret;

const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
const FINAL: &str =
    "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";

fn challenge(first: &str, server_nonce: &str) -> Result<(Challenge, String), MechanismError> {
    let lookup = Lookup { hash: ScramMechanism::Sha256, image: &KNOWN, tokens: None, now_ms: 0 };
    Challenge::new(first.as_bytes(), &lookup, server_nonce)
}

fn account() -> Account {
    Account { hash: ScramMechanism::Sha256, user: "user".to_owned(), password: Secret::new("pencil"), is_token: false }
}

#[test]
fn both_sides_send_the_messages_of_the_rfc() {
    assert_eq!(account().first_message(CLIENT_NONCE), FIRST);
    let (server, message) = challenge(FIRST, SERVER_NONCE).unwrap();
    let (proof, expected) = account().prove(CLIENT_NONCE, message.as_bytes()).unwrap();
    assert_eq!(proof, FINAL);
    let (_, signature) = server.verify(proof.as_bytes()).unwrap();
    assert_eq!([&signature, expected.expose()], ["v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="; 2]);
}

#[test]
fn cve_2024_56128_the_nonce_of_the_final_message_is_checked() {
    let (server, _) = challenge(FIRST, "another").unwrap();
    assert_eq!(
        server.verify(FINAL.as_bytes()),
        Err(MechanismError::Hidden("the nonce does not match this exchange of SCRAM messages"))
    );
}

#[test]
fn cve_2017_12610_a_client_cannot_act_for_another_user() {
    let users = [("user".to_owned(), Secret::new("pencil"))].into();
    for (requested, is_accepted) in [("user", true), ("admin", false)] {
        assert_eq!(challenge(&format!("n,a={requested},n=user,r=x"), "y").is_ok(), is_accepted);
        assert_eq!(crate::plain::check(&users, format!("{requested}\0user\0pencil").as_bytes()).is_ok(), is_accepted);
    }
}

#[test]
fn cve_2026_10143_the_client_bounds_the_iterations() {
    for (iterations, is_accepted) in [(0, false), (4095, false), (4096, true), (16385, false), (u64::MAX, false)] {
        assert_eq!(account().prove("x", format!("r=xy,s={SALT},i={iterations}").as_bytes()).is_ok(), is_accepted);
    }
}

/// Time cannot be measured reliably in a test. This one does not compile if `==` can compare passwords.
#[test]
fn cve_2021_38153_secrets_have_only_a_comparison_in_constant_time() {
    trait WithoutEquality<Marker> {
        fn holds() {}
    }
    impl<T> WithoutEquality<()> for T {}
    impl<T: PartialEq> WithoutEquality<u8> for T {}
    Secret::holds();
    let matches = |given: &str| Secret::new("pencil").matches(given.as_bytes());
    assert_eq!(["pencil", "pen", "pencils", ""].map(matches), [true, false, false, false]);
}

#[test]
fn the_client_checks_the_signature_of_the_server() {
    let mut numbers = 1..;
    let outcome = over(server(&[]), &login(SCRAM, ALICE), |frame| {
        let mut bytes = frame.to_vec();
        if numbers.next() == Some(6) {
            bytes[20] ^= 1;
        }
        bytes.into()
    });
    assert_eq!(outcome.unwrap_err(), "Invalid server signature in server final message");
}
