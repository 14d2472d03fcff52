# --- step
# Settings of other kinds of limit.
limits:
  zero: { in_flight: 0, per: key }
  text: { in_flight: 4/s, per: key }
  rate: { in_flight: 4, rate: 5/s, per: key }
  quota: { in_flight: 4, quota: 5/day, per: key }
  burst: { in_flight: 4, burst: 8, per: key }
  unit: { in_flight: 4, unit: gpus, per: key }
  overage: { in_flight: 4, overage: 2, per: key }
  billed: { in_flight: 4, per: consumer, notify_at: [80%], keep_windows: 2, window_start: day }
  local: { in_flight: 4, per: key, when_unavailable: local }
  plans: { in_flight: 4, per: key, plans: { a: { rate: 5/s }, b: 8, c: { in_flight: 8, overage: 1 }, d: { in_flight: 8, burst: 9 } } }
  of-rate: { rate: 5/s, per: key, plans: { a: { in_flight: 8 } } }
# --- step
# A cost above the number of places is charged to the other limit.
upstreams:
  u: { targets: [http://a] }
limits:
  parallel: { in_flight: 4, per: consumer, plans: { pro: { in_flight: 32 }, staff: unlimited } }
  each-node: { in_flight: 1, per: ip, scope: node }
  trial: { in_flight: 1, per: ip, max_subjects: 100, mode: shadow }
  daily: { quota: 1000/day, per: consumer }
routes:
  a: { paths: [/a], upstream: u, policies: off, limits: [parallel, daily], cost: 10, limit_messages: true }
  b: { paths: [/b], upstream: u, policies: off, limits: [each-node, trial], on_revoke: finish, when_isolated: serve }
# --- step
# Settings of routes that such a limit cannot follow.
routes:
  only: { paths: [/only], upstream: u, policies: off, limits: [parallel], cost: { preset: openai } }
  named: { paths: [/named], upstream: u, policies: off, limits: [parallel, daily], cost: { limit: parallel, preset: openai } }
  messages: { paths: [/messages], upstream: u, policies: off, limits: [parallel], limit_messages: true }
  usage: { paths: [/usage], policies: off, usage: [parallel] }
# --- step
routes:
  c: { paths: [/c], upstream: u, policies: off, limits: [parallel], cost: 10, on_revoke: finish, when_isolated: serve }
# --- step
# The defaults reach a stored route, and stored defaults reach a new route.
defaults: { when_isolated: serve }
# --- step
routes:
  d: { paths: [/d], upstream: u, policies: off, limits: [parallel] }
  e: { paths: [/e], upstream: u, policies: off, limits: [parallel], when_isolated: deny }
# --- step
limits:
  each-node: { in_flight: 2, per: route, scope: node }
