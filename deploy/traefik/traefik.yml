# Traefik's static configuration for decisions.yml. Run it in this folder: traefik --configFile=traefik.yml
global:
  checkNewVersion: false
  sendAnonymousUsage: false
entryPoints:
  web:
    address: ":80"
    forwardedHeaders:
      # X-Forwarded-* from all other addresses is removed. List only a proxy that replaces X-Forwarded-Host and -Proto.
      trustedIPs: []
    http:
      # Quorate judges `..` and `//`, as its gateway does. Otherwise Traefik removes them first.
      sanitizePath: false
providers:
  file:
    filename: decisions.yml
