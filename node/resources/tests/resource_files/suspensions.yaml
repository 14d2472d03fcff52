# --- step
suspensions:
  guessers: { after: 20/min, of: [unauthenticated], per: ip, for: 10min }
  scanners:
    after: 50/hour
    of: [forbidden, firewall]
    per: key
    for: 1d
    except: { routes: [status], consumers: [monitoring], networks: [10.1.2.3/8, 192.0.2.1, "2001:db8::/32"] }
upstreams: { u: { targets: [http://a] } }
routes: { status: { paths: [/status], upstream: u, authenticate: [none] } }
# --- step
suspensions:
  none: {}
  words: { after: 20, of: [forbidden, suspended, forbidden], per: header:x, for: 0s }
  nothing: { after: 20/min, of: [], per: ip, for: 40d, except: { hosts: [a], networks: [a] } }
  early: { after: 20/min, of: [unauthenticated], per: consumer, for: 1h }
# --- step
limits: { guessers: { rate: 5/s, per: key } }
suspensions: { lost: { after: 5/min, of: [forbidden], per: consumer, for: 1h, except: { routes: [gone] } } }
# --- step, prune
suspensions: { guessers: { after: 30/min, of: [unauthenticated], per: ip, for: 10min } }
