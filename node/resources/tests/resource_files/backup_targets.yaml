upstreams:
  named: { targets: ["http://a"], backup_targets: ["dns://b:80"] }
  twice: { targets: ["http://a"], backup_targets: ["http://b", { url: "http://a:80", weight: 2 }] }
  port: { targets: ["http://a"], health: { tcp: true, port: 65536 } }
# --- step
upstreams:
  u:
    targets: ["http://a"]
    backup_targets: ["https://b", { url: "http://c", weight: 2 }]
    health: { path: /health, port: 9000 }
