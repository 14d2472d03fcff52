# Amounts by plan, and the warnings about consumers.
limits:
  monthly:
    quota: 1000/month
    per: consumer
    plans: { pro: { quota: 100000/month }, enterprise: unlimited }
    plan_by: plan
    window_start: billing_day
    notify_at: [100%, 80%]
    keep_windows: 24
  burst: { rate: 10/s, per: key, plan_by: "claim:tier", plans: { pro: { rate: 100/s, burst: 200 }, top: unlimited } }
  weekly: { quota: 7/week, per: consumer }
consumers:
  acme: { plan: pro, billing_day: "17" }
  typo: { plan: por, billing_day: "32" }
routes:
  api: { paths: [/api], respond: {}, policies: off, limits: [monthly, burst, weekly] }
  usage: { paths: [/usage], usage: [monthly], policies: off }
# --- step
limits:
  kinds: { quota: 5/month, per: consumer, plans: { a: { rate: 1/s }, b: { quota: 1/day }, c: 5, d: {}, "e f": unlimited } }
  shared: { quota: 5/month, per: route, plans: { a: unlimited }, window_start: billing_day }
  rate: { rate: 5/s, per: consumer, plan_by: tier, window_start: day, notify_at: [80%], keep_windows: 1 }
  values: { quota: 5/month, per: consumer, plan_by: "header:x", window_start: 17, notify_at: [80, 0%, 101%], keep_windows: 121 }
routes:
  none: { paths: [/none], usage: [] }
# --- step
limits:
  local: { rate: 5/s, per: consumer, scope: node }
  routed: { quota: 5/day, per: route }
routes:
  wrong: { paths: [/wrong], usage: [local, routed, monthly, nowhere], limits: [monthly], policies: off }
  open: { paths: [/open], usage: [weekly], authenticate: [none], policies: off }
