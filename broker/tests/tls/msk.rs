//! Compares the IAM token for Amazon MSK with that of Amazon's signer. Both get a made-up key, and neither uses the network.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::SystemTime;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use milena_sasl::{JvmOptions, Login, aws};
use milena_test_nodes::tools;

use super::node::printed;

const KEY: [&str; 2] = ["MADEUPKEYID", "made/up+secret"];
/// A region and a session token.
const CASES: [[&str; 2]; 2] = [["eu-west-1", ""], ["ap-southeast-2", "made/up+token=="]];

/// The signed part of a token. The name of the signer follows it.
fn signed(token: &str) -> String {
    let url = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap();
    url.split_once("&User-Agent=").unwrap().0.to_owned()
}

#[test]
#[ignore = "needs clients"]
fn the_token_equals_that_of_amazons_signer() {
    let seconds = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64;
    let ours = CASES.map(|[region, session_token]| {
        let keys = [
            ("sasl.mechanism", "AWS_MSK_IAM"),
            ("sasl.jaas.config", "software.amazon.msk.auth.iam.IAMLoginModule required;"),
            (aws::KEY_ID, KEY[0]),
            (aws::SECRET_KEY, KEY[1]),
            (aws::SESSION_TOKEN, session_token),
        ];
        let keys = BTreeMap::from(keys.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let login = Login::of_client(&keys, None, &JvmOptions::default()).unwrap();
        signed(&login.aws().unwrap().token(&format!("b-1.kafka.{region}.amazonaws.com"), seconds * 1000).unwrap())
    });

    let mut python = Command::new(tools().join("aws-msk-iam-sasl-signer-python-1.0.2/bin/python"));
    python.env_clear().env("AWS_EC2_METADATA_DISABLED", "true");
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tls/msk_token.py")).arg(seconds.to_string());
    let theirs = printed(python.args(KEY).args(CASES.map(|case| case.join(",")))).unwrap();
    assert_eq!(theirs.lines().map(signed).collect::<Vec<_>>(), ours);
}
