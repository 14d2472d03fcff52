limits:
  unbounded: { rate: 1/s, per: "param:id" }
  nameless: { rate: 1/s, per: "query:", scope: node }
  quota: { quota: 1/day, per: key, exempt_networks: [10.0.0.0/8], delay_max: 1s }
  shadow: { rate: 1/s, per: key, mode: shadow, delay_max: 1s }
  slow: { rate: 1/s, per: key, exempt_networks: [office], delay_max: 2min }
