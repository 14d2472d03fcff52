# Parameters as subjects, exempt networks, delays, and limits in the defaults.
defaults: { limits: [floor] }
upstreams:
  u: { targets: [http://a] }
limits:
  floor: { rate: 10/s, per: consumer, exempt_networks: [10.20.3.4/16, "2001:db8::1"], delay_max: 1500ms }
  hooks: { quota: 2/month, per: ["param:id", "query:tenant"], max_subjects: 1000 }
routes:
  inheriting: { paths: [/a], upstream: u, policies: off }
  unlimited: { paths: [/b], upstream: u, authenticate: [none], limits: off }
  hooks: { paths: ["/hooks/{id}"], upstream: u, authenticate: [none], limits: [hooks] }
