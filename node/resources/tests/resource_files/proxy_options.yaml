upstreams:
  success: { targets: ["http://a"], retry_on: [200] }
  never: { targets: ["http://a"], retry_on: [503], retries: 0 }
  unnamed: { targets: ["http://a"], balance: "hash:cookie:a;b" }
routes:
  one-way: { paths: [/a], upstream: never, rewrite: { path: /b, reverse: false, cookies: true } }
  decided: { paths: [/b], decide_only: true, method_override: true }
  plain: { paths: [/c], upstream: never, limits: [l], cost: { reserve: 5, on_disconnect: cut } }
