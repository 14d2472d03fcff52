# What is wrong in an issuer, and where.
issuers:
  blank: { issuer: "", audiences: [] }
  discovery: { issuer: "https://id.example.com/.well-known/openid-configuration", audiences: [a] }
  query: { issuer: "https://id.example.com?tenant=a", audiences: [a, a] }
  name: { issuer: accounts.example.com, audiences: [a] }
  password: { issuer: "https://a:b@id.example.com", audiences: [a] }
  keys: { issuer: x, jwks_url: "file:///etc/passwd", audiences: [a], algorithms: [HS256, none, RS256], profile: strict }
  claims: { issuer: "https://id.example.com", audiences: a, consumer: "", clock_skew: 1h, ca: x }
  asked: { issuer: x, introspection: { url: x, client_id: "", client_secret: plain, cache: 0s }, profile: rfc9068 }
routes:
  r: { paths: [/a], upstream: u, authenticate: [token, "token:a b", "mtls", api_key, api_key] }
# --- step
# Only the last two are protected as they are written.
issuers:
  keys: { issuer: x, jwks_url: "http://10.0.0.9/jwks.json", audiences: [a] }
  discovered: { issuer: "HTTP://id.example.com", audiences: [a] }
  asked: { issuer: x, introspection: { url: "http://10.0.0.9/introspect", client_id: gateway, client_secret: "env:IDP" } }
  realm: { issuer: "https://id.example.com/realms/shop", audiences: [orders, account] }
  local: { issuer: "http://localhost:8080/realms/shop", audiences: [a] }
  any: { issuer: x, any_audience: true, introspection: { url: "http://[::1]/i", client_id: gateway, client_secret: "env:IDP" } }
# --- step
issuers:
  corp: { issuer: "https://id.example.com", audiences: [orders] }
  legacy:
    issuer: accounts.example.com
    jwks_url: "http://10.0.0.9/jwks.json"
    allow_http: true
    audiences: [api, "https://api.example.com"]
    algorithms: [RS256, Ed25519]
    profile: rfc9068
    bound_tokens: true
    consumer: azp
    roles: realm_access.roles
    scopes: scp
    clock_skew: 1m
  own: { issuer: "https://api.example.com", jwks_url: cluster, audiences: [api] }
  opaque: { issuer: x, audiences: [api], allow_http: true, introspection: { url: "http://10.0.0.9/introspect", client_id: gateway, client_secret: "env:IDP" } }
consumers:
  acme: { roles: [reader] }
upstreams:
  u: { targets: [http://a], forward_token: true, identity_token: own }
limits:
  tenant: { rate: 100/s, per: [consumer, "claim:tenant"] }
routes:
  either: { paths: [/a], upstream: u, authenticate: ["token:corp", api_key], limits: [tenant] }
policies:
  p: |
    permit(principal == Subject::"corp/alice", action, resource);
    permit(principal in Role::"of-a-token", action, resource) when { context.claims.tenant == "a" };
# --- step
# The limit counts by what the first route does not ask for; the issuer of the second is gone, and others sign the tokens that the upstream wants.
upstreams:
  u: { targets: [http://a], identity_token: corp }
routes:
  either: { paths: [/a], upstream: u, limits: [tenant] }
  crop: { paths: [/b], upstream: u, authenticate: ["token:crop"] }
# --- step, prune
# It is still named.
upstreams:
  u: { targets: [http://a] }
routes:
  either: { paths: [/a], upstream: u, authenticate: ["token:corp"] }
