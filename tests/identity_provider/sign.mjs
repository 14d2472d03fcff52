// Prints, as JSON, the keys of issuers that publish none and a token for each, signed by the jose library.
// Usage: node sign.mjs SECRET

import { generateKeyPairSync } from "node:crypto";
import { SignJWT } from "jose";

const sign = (alg, issuer, key) =>
  new SignJWT({ sub: "ann" }).setProtectedHeader({ alg }).setIssuer(issuer).setAudience("orders").setExpirationTime("1h").sign(key);

const issuers = {};
const tokens = {};
for (const alg of ["HS256", "HS384", "HS512"]) {
  tokens[alg] = await sign(alg, "shared", Buffer.from(process.argv[2]));
}
for (const [alg, type, options] of [
  ["RS256", "rsa", { modulusLength: 2048 }],
  ["ES256", "ec", { namedCurve: "P-256" }],
  ["ES384", "ec", { namedCurve: "P-384" }],
  ["ES512", "ec", { namedCurve: "P-521" }],
  ["EdDSA", "ed25519", {}],
]) {
  const { publicKey, privateKey } = generateKeyPairSync(type, options);
  const forms = { spki: publicKey.export({ type: "spki", format: "pem" }), jwk: publicKey.export({ format: "jwk" }) };
  if (type === "rsa") {
    forms.pkcs1 = publicKey.export({ type: "pkcs1", format: "pem" });
  }
  for (const [form, key] of Object.entries(forms)) {
    const name = `${alg}-${form}`;
    issuers[name] = { issuer: name, audiences: ["orders"], public_keys: [key] };
    tokens[name] = await sign(alg, name, privateKey);
  }
}
console.log(JSON.stringify({ issuers, tokens }));
