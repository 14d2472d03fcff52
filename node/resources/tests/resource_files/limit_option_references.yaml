# Each part is fine; together they are not.
defaults: { limits: [floor, nowhere] }
upstreams:
  u: { targets: [http://a] }
limits:
  floor: { rate: 10/s, per: consumer }
  by-id: { rate: 1/s, per: "param:id", max_subjects: 10 }
  by-key: { rate: 1/s, per: "query:API_KEY", scope: node }
  lenient: { rate: 1000/s, per: key, delay_max: 1s, exempt_networks: [10.0.0.0/8] }
routes:
  open: { paths: [/a], upstream: u, authenticate: [none] }
  list: { paths: ["/b/{id}", /b], upstream: u, limits: [by-id] }
  keyed: { paths: [/c], upstream: u, authenticate: ["api_key in query:api_key"], limits: [by-key] }
  socket: { paths: [/d], upstream: u, limits: [lenient], limit_messages: true }
  metered: { paths: [/e], upstream: u, limits: [lenient], cost: { reserve: count } }
  report: { paths: ["/f/{id}"], usage: [by-id], limits: off }
