# --- step
listeners:
  none: { tls: true }
  zero: { port: 0 }
  large: { port: 65536 }
routes:
  empty: { paths: [/], respond: {}, listeners: [] }
  twice: { paths: [/], respond: {}, listeners: [a, a] }
  decided: { paths: [/], decide_only: true, listeners: [a] }
# --- step
# The same path on different listeners is no conflict.
listeners:
  a: { port: 10080 }
  b: { port: 10443, tls: true }
routes:
  own: { paths: [/], respond: {}, authenticate: [none], listeners: [default] }
  a: { paths: [/], respond: {}, authenticate: [none], listeners: [a] }
# --- step
listeners:
  default: { port: 10081 }
  again: { port: 10080 }
routes:
  both: { paths: [/], respond: {}, authenticate: [none], listeners: [b, a] }
  typo: { paths: [/x], respond: {}, authenticate: [none], listeners: [c] }
certificates:
  plain: { acme: { domains: [a.test], terms_agreed: true }, listeners: [a, d] }
# --- step
certificates:
  www: { acme: { domains: [a.test], terms_agreed: true }, listeners: [b, default] }
upstreams:
  u: { targets: [http://a] }
routes:
  user: { paths: [/user], upstream: u, policies: off, headers: { request: { append: { X-User: { from: ip } } } } }
# --- step
listeners:
  b: { port: 10443 }
