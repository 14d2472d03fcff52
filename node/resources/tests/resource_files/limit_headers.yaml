routes:
  unlimited: { paths: [/a], respond: {}, policies: off, limit_headers: [x-ratelimit] }
  unknown: { paths: [/b], respond: {}, policies: off, limits: [daily], limit_headers: [older] }
# --- step
limits:
  parallel: { in_flight: 4, per: consumer }
upstreams:
  u: { targets: ["http://a"] }
routes:
  r: { paths: [/], upstream: u, policies: off, limits: [parallel], limit_headers: [x-ratelimit] }
# --- step
limits:
  daily: { quota: 1000/day, per: consumer }
upstreams:
  u: { targets: ["http://a"] }
routes:
  r:
    paths: [/]
    upstream: u
    policies: off
    limits: [daily]
    limit_headers: [draft-12, x-ratelimit]
    headers: { response: { remove: [X-RateLimit-Reset] } }
