consumers:
  acme: {roles: [gold], tier: three}
  burst: {}
upstreams:
  orders: {targets: [http://127.0.0.1:9000, http://127.0.0.1:9001]}
limits:
  each: {rate: 5/s, burst: 10, per: key}
  daily: {quota: 1000/day, per: [route, consumer]}
  near: {rate: 100/s, per: ip, max_subjects: 100}
  local: {rate: 9/s, per: route, scope: node}
routes:
  orders:
    hosts: [shop.example, '*.shop.example']
    paths: ['/orders/{*rest}', '/orders']
    methods: [GET, POST]
    upstream: orders
    limits: [each, daily]
  open: {paths: [/], upstream: orders, authenticate: [none], limits: [near, local]}
policies:
  gold: 'permit(principal in Role::"gold", action, resource == Route::"orders") when { context.scheme != "ftp" };'
