// An OpenID Connect provider for the tests of the console. Arguments: its port, the console's address, and the seconds of a token.
//
// GET /spoil?what=X makes it answer with a wrong state, nonce, iss, aud, signature or access-audience, or refuse each refresh.
// A user NAME is in the group team-NAME.
// It prints a line for each refresh, revocation and sign-out.

import { generateKeyPairSync, sign } from "node:crypto";
import Provider from "oidc-provider";

const [port, link, seconds] = process.argv.slice(2);
const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
let spoiled = "";

const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [
    {
      client_id: "console",
      client_secret: "a secret: with +&",
      grant_types: ["authorization_code", "refresh_token"],
      redirect_uris: [`${link}signed-in`],
      post_logout_redirect_uris: [link],
    },
  ],
  jwks: { keys: [{ ...privateKey.export({ format: "jwk" }), kid: "test" }] },
  pkce: { methods: ["S256"], required: () => true },
  issueRefreshToken: () => true,
  rotateRefreshToken: true,
  findAccount: (context, id) => {
    const isRefused = spoiled === "refresh" && context.oidc.params?.grant_type === "refresh_token";
    return isRefused ? undefined : { accountId: id, claims: () => ({ sub: id }) };
  },
  extraTokenClaims: (_context, token) => ({ groups: "accountId" in token ? [`team-${token.accountId}`] : [] }),
  features: {
    revocation: { enabled: true },
    resourceIndicators: {
      defaultResource: () => "urn:kafka",
      useGrantedResource: () => true,
      getResourceServerInfo: () => ({
        scope: "",
        audience: spoiled === "access-audience" ? "other" : "kafka",
        accessTokenFormat: "jwt",
        accessTokenTTL: Number(seconds),
      }),
    },
  },
});

/**
 * Returns an ID token with one wrong claim and a valid signature, or with a wrong signature.
 * @param {string} token
 */
function spoil(token) {
  const [header, payload, signature] = token.split(".");
  const claims = { ...JSON.parse(Buffer.from(payload, "base64url").toString()), [spoiled]: "other" };
  const signed = `${header}.${Buffer.from(JSON.stringify(claims)).toString("base64url")}`;
  const fresh = sign("sha256", Buffer.from(signed), privateKey).toString("base64url");
  return `${signed}.${spoiled === "signature" ? signature : fresh}`;
}

provider.use(async (context, next) => {
  if (context.path === "/spoil") {
    spoiled = `${context.query.what}`;
    context.body = spoiled;
    return;
  }
  if (context.path === "/auth" && ["state", "nonce"].includes(spoiled)) {
    context.query = { ...context.query, [spoiled]: "other" };
  }
  await next();
  const answer = /** @type {{ id_token?: string } | undefined} */ (context.body);
  if (answer?.id_token && ["iss", "aud", "signature"].includes(spoiled)) answer.id_token = spoil(answer.id_token);
});

provider.on("refresh_token.consumed", () => console.log("refreshed"));
provider.on("refresh_token.destroyed", () => console.log("revoked"));
provider.on("end_session.success", () => console.log("signed out"));
provider.listen(Number(port), "127.0.0.1", () => console.log("listening"));
