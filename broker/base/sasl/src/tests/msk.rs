//! The IAM token of Amazon MSK. Nothing here opens a connection.

use std::sync::Arc;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};

use super::{NOW_MS, keys};
use crate::aws::{AccessKey, KEY_ID, NodeKey, SECRET_KEY, SESSION_TOKEN};
use crate::mirror::Grants;
use crate::{JvmOptions, Login};

const HOST: &str = "b-1.shop.abc123.c2.kafka.eu-west-1.amazonaws.com";
const KEY: [(&str, &str); 2] = [(KEY_ID, "MADEUPKEYID"), (SECRET_KEY, "made/up+secret")];

/// Grants only its AWS key.
#[derive(Debug)]
struct Node;

impl Grants for Node {
    fn resolve(&self, _: &str) -> Result<Option<String>, String> {
        Ok(None)
    }

    fn check_file(&self, _: &str) -> Result<(), String> {
        Err("no file".to_owned())
    }

    fn aws_key(&self) -> Result<Arc<dyn NodeKey>, String> {
        Ok(Arc::new(Self))
    }
}

impl NodeKey for Node {
    fn current(&self) -> Result<AccessKey, String> {
        Ok(AccessKey::new("OFNODE", "secret", None))
    }
}

/// The URL in a mirror's token for `host`.
fn url(more: &[(&str, &str)], host: &str) -> Result<String, String> {
    let mut set = keys(&[
        ("sasl.mechanism", "OAUTHBEARER"),
        ("sasl.jaas.config", "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;"),
        ("sasl.login.callback.handler.class", "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler"),
    ]);
    set.extend(keys(more));
    let login = Login::of_mirror(&set, &JvmOptions::default(), &Node).map_err(|error| error.0)?;
    assert!(!format!("{login:?}").contains("made"));
    let token = login.aws().unwrap().token(host, NOW_MS)?;
    Ok(String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap())
}

/// The expected values are those of aws-msk-iam-sasl-signer-python 1.0.2.
#[test]
fn the_token_is_that_of_amazons_signer() {
    let expected = "https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect\
        &X-Amz-Algorithm=AWS4-HMAC-SHA256\
        &X-Amz-Credential=MADEUPKEYID%2F20270115%2Feu-west-1%2Fkafka-cluster%2Faws4_request\
        &X-Amz-Date=20270115T080000Z&X-Amz-Expires=900&X-Amz-SignedHeaders=host\
        &X-Amz-Signature=c54a95f8bc35ae4898213d06d1284c9ad956af1c250c4153223a7cfb661b8338";
    assert_eq!(url(&KEY, HOST).unwrap().split_once("&User-Agent=").unwrap().0, expected);

    let temporary = [KEY[0], KEY[1], (SESSION_TOKEN, "made up/+=*~token"), ("sasl.aws.region", "us-gov-east-1")];
    let expected = "&X-Amz-SignedHeaders=host&X-Amz-Security-Token=made%20up%2F%2B%3D%2A~token\
        &X-Amz-Signature=4bd6d07c3ff095802e072ef7af6860bc91c7d99de4c89054c97cf3c1c73c10d5&";
    assert!(url(&temporary, HOST).unwrap().contains(expected));
}

#[test]
fn only_hosts_of_msk_get_the_key_of_the_node() {
    for (host, is_of_msk) in [
        (HOST, true),
        ("boot-abc.c1.KAFKA-serverless.us-east-2.amazonaws.com.", true),
        ("b-1.shop.c2.kafka.cn-north-1.amazonaws.com.cn", true),
        ("b-1.kafka.eu-west-1.amazonaws.com.example", false),
        ("b-1.kafka.eu-west-1.notamazonaws.com", false),
        ("bucket.kafka.s3.amazonaws.com", false),
        ("bucket.kafka.s3-eu-west-1.amazonaws.com", false),
        ("api.execute-api.eu-west-1.amazonaws.com", false),
        ("127.0.0.1", false),
    ] {
        let found = url(&[("sasl.aws.region", "eu-west-1")], host);
        assert_eq!(found.is_ok_and(|url| url.contains("OFNODE")), is_of_msk, "{host}");
    }
}

#[test]
fn an_unclear_identity_or_region_is_refused() {
    let with_role = "software.amazon.msk.auth.iam.IAMLoginModule required awsRoleArn=role;";
    for (more, words) in [
        (&KEY[..], "set sasl.aws.region"),
        (&KEY[..1], "needs both"),
        (&[("sasl.aws.region", "eu-west-1/a")][..], "must be a region"),
        (&[("sasl.mechanism", "AWS_MSK_IAM"), ("sasl.jaas.config", with_role)][..], "awsRoleArn is not supported"),
    ] {
        assert!(url(more, "127.0.0.1").unwrap_err().contains(words), "{words}");
    }
}
