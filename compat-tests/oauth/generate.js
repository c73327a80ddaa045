// Writes jwks.json and tokens.txt: what an identity provider would publish and issue. The private keys are not kept.
const crypto = require("crypto");
const fs = require("fs");

const rsa = () => crypto.generateKeyPairSync("rsa", { modulusLength: 2048 });
const ec = (namedCurve) => crypto.generateKeyPairSync("ec", { namedCurve });
const pairs = { rsa: rsa(), p256: ec("P-256"), p384: ec("P-384") };
const encode = (json) => Buffer.from(JSON.stringify(json)).toString("base64url");

function token(changes, alg = "ES256", kid = "p256", pair = pairs[kid]) {
  const claims = { sub: "alice", iss: "provider", aud: "kafka", iat: 1600000000, exp: 4000000000, ...changes };
  const signed = `${encode({ alg, kid })}.${encode(claims)}`;
  if (alg === "none") return `${signed}.`;
  const pss = alg.startsWith("PS") ? { padding: crypto.constants.RSA_PKCS1_PSS_PADDING, saltLength: 32 } : {};
  const key = { key: pair.privateKey, dsaEncoding: "ieee-p1363", ...pss };
  return `${signed}.${crypto.sign(`sha${alg.slice(2)}`, Buffer.from(signed), key).toString("base64url")}`;
}

const tokens = {
  ES256: token({}),
  ES384: token({}, "ES384", "p384"),
  RS256: token({}, "RS256", "rsa"),
  RS512: token({}, "RS512", "rsa"),
  PS256: token({}, "PS256", "rsa"),
  "two-audiences": token({ aud: ["other", "kafka"] }),
  unsigned: token({}, "none"),
  "foreign-key": token({}, "RS256", "rsa", rsa()),
  "unknown-key": token({}, "ES256", "unknown", pairs.p256),
  expired: token({ exp: 1600000001 }),
  "not-yet": token({ nbf: 3900000000 }),
  "other-issuer": token({ iss: "other" }),
  "other-audience": token({ aud: "other" }),
};
for (const claim of ["sub", "iss", "aud", "iat", "exp"]) tokens[`no-${claim}`] = token({ [claim]: undefined });

const keys = Object.entries(pairs).map(([kid, pair]) => ({ kid, ...pair.publicKey.export({ format: "jwk" }) }));
fs.writeFileSync(`${__dirname}/jwks.json`, JSON.stringify({ keys }, null, 2) + "\n");
fs.writeFileSync(`${__dirname}/tokens.txt`, Object.entries(tokens).map((entry) => entry.join(" ") + "\n").join(""));
