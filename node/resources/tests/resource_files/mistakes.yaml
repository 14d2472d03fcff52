# Every mistake is told at once, with its place.
upstream: {}
defaults: { when_isolated: maybe, allowance_wait: 11s }
upstreams:
  no spaces: { targets: [http://a] }
  empty: {}
  none: { targets: [] }
  odd:
    targets: [a:80, "ftp://a", 7, http://a/path]
    ca: |
      not a certificate
    host: mine
    connect_timeout: 2
    response_timeout: 0ms
    connections_max: 0
    timeout: 3s
consumers:
  twice: { roles: [a, a] }
  number: { tier: 1.5, team: { lead: x } }
  list: []
routes:
  empty: { paths: [], upstream: odd }
  odd:
    paths: ["orders", "/a//b", "/{a", /ok]
    hosts: ["http://x", "*"]
    methods: [get, CONNECT]
    upstream: [odd]
    authenticate: [jwt]
    policies: maybe
    when_isolated: deny
    on_revoke: maybe
    body_bytes_max: -1
    cost: 0
    priority: urgent
    limits: [a, b, c, a, d, e, f, g, h]
  both: { paths: [/], upstream: odd, authenticate: [api_key, none] }
  both: { paths: [/], upstream: odd }
limits:
  nothing: {}
  empty: { rate: "", per: [] }
  number: { rate: 100, per: key }
  both: { rate: 100/s, quota: 5/day, per: key }
  burst: { quota: 5/day, burst: 10, per: key }
  dry: { rate: 10/s, burst: 0, per: key }
  half: { rate: 0.5/s, per: key }
  zero: { rate: 0/day, per: key }
  unit: { rate: 5/sec, per: key }
  month: { rate: 5/month, per: key }
  second: { quota: 5/s, per: key }
  huge: { quota: 1000000000001/day, per: key }
  per: { quota: 5/day, per: [key, customer, "header:x y", claim:sub, 7] }
  twice: { quota: 5/day, per: [ip, "header:X-Tenant", "header:x-tenant"], scope: node }
  mode: { quota: 5/day, per: key, mode: log, scope: zone }
  address: { quota: 5/day, per: [route, ip] }
  header: { quota: 5/day, per: "header:X-Tenant", max_subjects: 1000001 }
  key: { quota: 5/day, per: key, max_subjects: 10 }
issuers:
  me: {}
policies:
  p: [1]
