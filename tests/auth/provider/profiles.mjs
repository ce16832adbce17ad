// oidc-provider configured with the documented differences of other providers: node profiles.mjs PORT WINGBEAT_URL NAME
// Its login page accepts any name. The groups of "a.b.c" are b and c.
import { text } from "node:stream/consumers";
import Provider from "oidc-provider";

const [port, wingbeat, name] = process.argv.slice(2);
const DEVICE = "urn:ietf:params:oauth:grant-type:device_code";
const refuse = (context, error) => Object.assign(context, { status: 400, body: { error } });
const profiles = {
  google: {
    claims: () => ({ hd: "example.com", email_verified: true }),
    device: { client_secret: "device-secret" },
    respond(context, body) {
      if (context.path === "/device/auth" && !body.client_id) return refuse(context, "invalid_request");
      const { verification_uri, verification_uri_complete, ...rest } = context.body ?? {};
      if (verification_uri) context.body = { ...rest, verification_url: verification_uri };
    },
  },
  entra: {
    claims: (_, groups) => ({ roles: groups }),
    respond(context, body) {
      if (body.grant_type === "client_credentials" && !body.scope?.endsWith("/.default")) refuse(context, "invalid_scope");
    },
  },
  okta: {
    claims: (_, groups) => ({ groups, email_verified: true }),
    respond(context, body) {
      if (context.get("authorization") && body.client_id) refuse(context, "invalid_request");
    },
  },
  dex: {
    claims: (_, groups) => ({ groups, email_verified: true }),
    oneClient: true,
    respond(context, body) {
      if (context.path === "/device/auth" && !body.client_secret) refuse(context, "invalid_client");
    },
  },
  auth0: {
    claims: (_, groups) => ({ "https://wingbeat.example.com/roles": groups, email_verified: true }),
    respond(context, body) {
      if (body.grant_type === "client_credentials" && !body.audience) refuse(context, "access_denied");
    },
  },
};
const profile = profiles[name];
const noRedirects = { redirect_uris: [], response_types: [] };
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [
    {
      client_id: "wingbeat",
      client_secret: "wingbeat-secret",
      grant_types: ["authorization_code", ...(profile.oneClient ? [DEVICE] : [])],
      redirect_uris: [`${wingbeat}/login/callback`],
    },
    { client_id: "device", grant_types: [DEVICE], ...noRedirects, ...(profile.device ?? { token_endpoint_auth_method: "none" }) },
    { client_id: "ci", client_secret: "ci-secret", grant_types: ["client_credentials"], ...noRedirects },
  ],
  claims: {
    email: ["email", "email_verified"],
    profile: ["hd", "roles", "https://wingbeat.example.com/roles"],
    groups: ["groups"],
  },
  conformIdTokenClaims: false,
  features: { deviceFlow: { enabled: true }, clientCredentials: { enabled: true } },
  findAccount(_, sub) {
    const [user, ...groups] = sub.split(".");
    return { accountId: sub, claims: () => ({ sub, email: `${user}@example.com`, ...profile.claims(user, groups) }) };
  },
});
provider.use(async (context, next) => {
  // The form as it was sent: oidc-provider adds client_id to its own copy.
  context.req.body = await text(context.req);
  await next();
  context.set("content-security-policy", "style-src 'none'");
  profile.respond(context, Object.fromEntries(new URLSearchParams(context.req.body)));
});
provider.listen(Number(port), "127.0.0.1", () => console.log("listening"));
