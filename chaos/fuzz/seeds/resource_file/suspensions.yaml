suspensions:
  logins: { after: 20/min, statuses: [401], routes: [login], per: ip, for: 15min, mode: enforce, notify: false }
  scrapers:
    after: 300/min
    of: [rate-limited]
    statuses: [403, 404]
    per: key
    for: 1h
    suspended_max: 50
    mode: shadow
    notify: true
upstreams: { u: { targets: [http://a] } }
routes: { login: { paths: [/login], upstream: u, authenticate: [none] } }
