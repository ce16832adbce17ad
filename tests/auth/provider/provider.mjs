// A real OpenID Connect provider on loopback: node provider.mjs PORT WINGBEAT_URL
// Its login page accepts any name. The groups of "a.b.c" are b and c.
import Provider from "oidc-provider";

const [port, wingbeat] = process.argv.slice(2);
const service = { client_secret: "s3cret+/%:", grant_types: ["client_credentials"], redirect_uris: [], response_types: [] };
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [
    {
      client_id: "wingbeat",
      client_secret: "wingbeat-secret",
      grant_types: ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"],
      redirect_uris: [`${wingbeat}/login/callback`, "http://localhost:53593/callback"],
    },
    { client_id: "ci", ...service },
    { client_id: "unmapped", ...service },
  ],
  claims: { email: ["email", "email_verified"], profile: ["groups"] },
  features: { deviceFlow: { enabled: true }, clientCredentials: { enabled: true } },
  pkce: { required: () => true },
  findAccount(_, sub) {
    const [name, ...groups] = sub.split(".");
    return { accountId: sub, claims: () => ({ sub, email: `${name}@example.com`, email_verified: true, groups }) };
  },
});
// Its pages would load a web font from the internet.
provider.use(async (context, next) => {
  await next();
  context.set("content-security-policy", "style-src 'none'");
});
provider.listen(Number(port), "127.0.0.1", () => console.log("listening"));
