//! An identity provider that signs whatever it is given, and the tokens of the comparison with Strimzi.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    process::Command,
    thread,
};

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use ring::{
    rand::SystemRandom,
    signature::{
        self, ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair, KeyPair, RsaKeyPair, RsaPublicKeyComponents,
    },
};
use serde_json::{Value, json};

use crate::{Outcome, scenarios::produce::now_ms};

/// In a change of a header or of claims, it removes a member.
const ABSENT: &str = "(absent)";

/// How Milena's verdict on a token relates to Strimzi's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Equal,
    /// Milena may refuse it where Strimzi accepts it. Decision 22 lists these cases.
    Stricter,
}

pub(super) struct Token {
    pub(super) name: String,
    pub(super) text: String,
    pub(super) relation: Relation,
}

pub(super) struct Provider {
    rsa: RsaKeyPair,
    elliptic: EcdsaKeyPair,
}

impl Provider {
    pub(super) fn create() -> Outcome<Self> {
        let pem = Command::new("openssl").args(["genpkey", "-algorithm", "RSA"]).output()?.stdout;
        let encoded: String = String::from_utf8(pem)?.lines().filter(|line| !line.starts_with('-')).collect();
        let rsa = RsaKeyPair::from_pkcs8(&BASE64_STANDARD.decode(encoded)?).map_err(|error| error.to_string())?;
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(&P256, &random).map_err(|error| error.to_string())?;
        let elliptic =
            EcdsaKeyPair::from_pkcs8(&P256, document.as_ref(), &random).map_err(|error| error.to_string())?;
        Ok(Self { rsa, elliptic })
    }

    /// Serves its keys until this process ends, and returns their URL. The RSA key has three ids with different uses.
    pub(super) fn publish(&self) -> Outcome<String> {
        let RsaPublicKeyComponents::<Vec<u8>> { n, e } = self.rsa.public().into();
        let rsa = |id: &str, usage: &str| {
            changed(
                json!({"kty": "RSA", "kid": id, "n": BASE64.encode(&n), "e": BASE64.encode(&e)}),
                &json!({"use": usage}),
            )
        };
        let (x, y) = self.elliptic.public_key().as_ref()[1..].split_at(32);
        let elliptic = json!({"kty": "EC", "crv": "P-256", "kid": "ec", "use": "sig", "x": BASE64.encode(x), "y": BASE64.encode(y)});
        let keys = json!({"keys": [rsa("rsa", "sig"), rsa("no-use", ABSENT), rsa("enc", "enc"), elliptic]}).to_string();
        let response = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{keys}",
            keys.len()
        );

        let listener = TcpListener::bind("127.0.0.1:0")?;
        let url = format!("http://{}/keys", listener.local_addr()?);
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                // A broker that gets no keys refuses the valid token.
                _ = stream.write_all(response.as_bytes());
            }
        });
        Ok(url)
    }

    /// Signs with the algorithm in the header. For an unknown one it takes RS256.
    fn sign(&self, header: &Value, claims: &str) -> Outcome<String> {
        let signed = format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims));
        let (random, mut bytes) = (SystemRandom::new(), vec![0; self.rsa.public().modulus_len()]);
        let mut with_rsa =
            |padding| self.rsa.sign(padding, &random, signed.as_bytes(), &mut bytes).map(|()| bytes.clone());
        let signature = match header["alg"].as_str() {
            Some("none") => Ok(Vec::new()),
            Some("ES256") => self.elliptic.sign(&random, signed.as_bytes()).map(|it| it.as_ref().to_vec()),
            Some("RS512") => with_rsa(&signature::RSA_PKCS1_SHA512 as &dyn signature::RsaEncoding),
            Some("PS256") => with_rsa(&signature::RSA_PSS_SHA256),
            _ => with_rsa(&signature::RSA_PKCS1_SHA256),
        };
        Ok(format!("{signed}.{}", BASE64.encode(signature.map_err(|error| error.to_string())?)))
    }

    /// The first token is valid for every listener. Each of the others differs from it in one way.
    pub(super) fn tokens(&self) -> Outcome<Vec<Token>> {
        let now = now_ms() / 1000;
        let header = json!({"alg": "RS256", "kid": "rsa"});
        let claims = json!({
            "sub": "alice", "name": "ann", "app": {"id": "shop"}, "iss": "provider", "aud": "kafka", "typ": "Bearer",
            "iat": now, "exp": now + 3600,
        });
        let (mut all, valid) = (Vec::new(), self.sign(&header, &claims.to_string())?);
        let mut add = |name: String, text: String, relation| all.push(Token { name, text, relation });
        add("the valid token".to_owned(), valid.clone(), Relation::Equal);

        for (relation, changes) in changes_of_claims(now) {
            for change in changes.as_array().into_iter().flatten() {
                add(
                    format!("claims {change}"),
                    self.sign(&header, &changed(claims.clone(), change).to_string())?,
                    relation,
                );
            }
        }
        for (relation, changes) in changes_of_the_header() {
            for change in changes.as_array().into_iter().flatten() {
                add(
                    format!("header {change}"),
                    self.sign(&changed(header.clone(), change), &claims.to_string())?,
                    relation,
                );
            }
        }

        let first = |member: &str| claims.to_string().replacen('{', &format!("{{{member},"), 1);
        for text in [
            first(r#""sub":"admin""#),
            first(r#""iss":"other""#),
            first(r#""exp":1"#),
            format!("{claims} x"),
            "[]".into(),
        ] {
            add(format!("the text {text}"), self.sign(&header, &text)?, Relation::Stricter);
        }
        let (signed, _) = valid.rsplit_once('.').ok_or("no signature")?;
        for (name, text) in [
            ("another key's signature", Self::create()?.sign(&header, &claims.to_string())?),
            ("an empty signature", format!("{signed}.")),
            ("two parts", signed.to_owned()),
            ("four parts", format!("{valid}.e30")),
            ("no JWT", "opaque".to_owned()),
        ] {
            add(name.to_owned(), text, Relation::Equal);
        }
        Ok(all)
    }
}

fn changed(mut object: Value, change: &Value) -> Value {
    if let (Some(members), Some(changes)) = (object.as_object_mut(), change.as_object()) {
        members.extend(changes.clone());
        members.retain(|_, value| value != ABSENT);
    }
    object
}

fn changes_of_claims(now: i64) -> [(Relation, Value); 3] {
    let usual = json!([
        {"exp": now - 5}, {"exp": ABSENT}, {"exp": null}, {"exp": -1}, {"exp": true}, {"exp": [now + 3600]},
        {"iat": ABSENT}, {"iat": now + 600}, {"nbf": now - 5},
        {"iss": "other"}, {"iss": "provider/"}, {"iss": "Provider"}, {"iss": ABSENT}, {"iss": null}, {"iss": ["provider"]},
        {"aud": "other"}, {"aud": ["other", "kafka"]}, {"aud": "other kafka"}, {"aud": ["other kafka"]},
        {"aud": "other,kafka"}, {"aud": []}, {"aud": ABSENT}, {"aud": null}, {"aud": {"kafka": "kafka"}}, {"aud": " kafka"},
        {"typ": "ID"}, {"typ": "bearer"}, {"typ": ABSENT}, {"typ": null}, {"typ": ABSENT, "token_type": "Bearer"},
        {"typ": "Refresh", "token_type": "Bearer"}, {"typ": null, "token_type": "Bearer"},
        {"sub": " alice "}, {"sub": "User:alice"}, {"sub": "Zoë"}, {"sub": ABSENT},
        {"name": ABSENT}, {"name": ""}, {"name": " ann"}, {"name": ABSENT, "app": ABSENT}, {"name": ABSENT, "app": {"id": " x "}},
        {"scope": "read write"}, {"scope": ["read"]}, {"scope": ""}, {"scope": "read read"},
        {"roles": ["a", "b"]}, {"roles": "a,b"}, {"roles": []}, {"roles": {"a": 1}}, {"roles": 7},
    ]);
    let odd = json!([
        {"nbf": now + 600}, {"nbf": "soon"}, {"iat": "now"}, {"exp": (now + 3600).to_string()}, {"exp": (now + 3600) as f64 + 0.5},
        {"exp": 1e17}, {"exp": 1e300}, {"exp": i64::MAX}, {"exp": i64::MAX / 1000}, {"exp": 4_102_444_800_i64},
        {"sub": ""}, {"sub": " "}, {"sub": null}, {"sub": 7}, {"sub": ["alice"]}, {"sub": {"id": "alice"}},
        {"name": null}, {"name": 7}, {"name": " "}, {"name": ["ann"]}, {"name": ABSENT, "app": {"id": 7}},
        {"name": ABSENT, "app": {"id": ""}}, {"name": ABSENT, "app": "shop"}, {"name": ABSENT, "app": [{"id": "shop"}]},
    ]);
    let nested = json!([
        {"aud": ["kafka", 7]}, {"aud": ["kafka", null]}, {"aud": [["kafka"]]}, {"scope": 7}, {"scope": null}, {"scope": "a  b  c"},
        {"roles": null}, {"roles": ["a", 7]}, {"roles": [["a"]]}, {"roles": [null]}, {"roles": true},
    ]);
    [(Relation::Equal, usual), (Relation::Stricter, odd), (Relation::Stricter, nested)]
}

fn changes_of_the_header() -> [(Relation, Value); 2] {
    let usual = json!([
        {"alg": "RS512"}, {"alg": "PS256"}, {"alg": "ES256", "kid": "ec"}, {"alg": "ES256"}, {"kid": "ec"},
        {"alg": "none"}, {"alg": "HS256"}, {"alg": "rs256"}, {"alg": ABSENT},
        {"kid": "unknown"}, {"kid": "no-use"}, {"kid": ""}, {"kid": 7},
        {"typ": "JWT"}, {"typ": "at+jwt"}, {"typ": 7}, {"crit": ["other"], "other": 1}, {"other": {"a": 1}},
        {"x5t": "abc"}, {"x5c": "abc"}, {"jku": "https://provider.test/keys"}, {"jku": "not a url"}, {"jwk": {}},
    ]);
    let odd = json!([{"kid": "enc"}, {"kid": ABSENT}, {"kid": null}, {"typ": null}, {"crit": []}, {"b64": true}, {"b64": false}, {"enc": "A128GCM"}]);
    [(Relation::Equal, usual), (Relation::Stricter, odd)]
}
