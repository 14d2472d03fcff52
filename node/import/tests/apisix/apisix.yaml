upstreams:
  - id: orders
    type: roundrobin
    scheme: http
    nodes:
      "10.0.0.5:8080": 3
      "10.0.0.6:8080": 1
    checks:
      active: { type: http, http_path: /healthz, healthy: { interval: 2, successes: 1 }, timeout: 1 }
    timeout: { connect: 1.5, send: 10, read: 15 }

services:
  - id: shop
    upstream_id: orders
    plugins:
      key-auth: {}
      limit-count: { count: 5000, time_window: 3600, key_type: var, key: consumer_name, policy: redis, redis_host: 10.0.0.3, rejected_code: 429 }

plugin_configs:
  - id: internal
    plugins:
      ip-restriction: { whitelist: [10.0.0.0/8] }

routes:
  - id: orders
    uri: /orders/*
    host: api.shop.example
    methods: [GET, POST]
    service_id: shop
  - id: order-details
    name: order details
    uris: [/orders/:id/details]
    host: api.shop.example
    service_id: shop
    plugins:
      proxy-rewrite: { regex_uri: ["^/orders/(.*)/details$", "/details/$1"], headers: { set: { X-Env: prod }, remove: [X-Debug] } }
      consumer-restriction: { whitelist: [acme] }
  - id: catalogue
    uri: /catalogue/*
    plugins:
      proxy-rewrite: { regex_uri: ["^/catalogue/(.*)", "/$1"] }
      limit-req: { rate: 5, burst: 10, key: remote_addr, rejected_code: 429 }
      cors: {}
      gzip: {}
    upstream: { type: roundrobin, pass_host: node, scheme: https, nodes: [{ host: catalogue.internal.example, port: 443, weight: 1 }] }
  - id: metrics
    uri: /metrics
    plugin_config_id: internal
    upstream: { type: roundrobin, nodes: { "127.0.0.1:9091": 1 } }
  - id: beta
    uri: /orders/*
    vars: [["http_x_beta", "==", "1"]]
    service_id: shop
  - id: hello
    uri: /hello
    plugins:
      serverless-pre-function: { phase: rewrite, functions: ["return function() ngx.say('hello') end"] }
    upstream: { type: chash, hash_on: vars, key: remote_addr, nodes: { "127.0.0.1:1980": 1 } }

consumers:
  - username: acme
    group_id: partners
    plugins:
      key-auth: { key: acme-key-that-must-not-leak }
  - username: jack
  - id: jack/credentials/one
    plugins:
      key-auth: { key: $env://JACK_KEY }
      basic-auth: { username: jack, password: this-password-stays-here }

consumer_groups:
  - { id: partners, plugins: {} }

global_rules:
  - id: 1
    plugins:
      prometheus: {}

ssls:
  - snis: [api.shop.example]
#END
