# The manifests of another implementation. The key is for this test only.
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: { name: edge }
spec:
  gatewayClassName: other
  listeners:
    - { name: https, port: 443, protocol: HTTPS, hostname: shop.example.com, tls: { certificateRefs: [{ name: tls }] } }
    - { name: database, port: 5432, protocol: TCP }
---
apiVersion: v1
kind: List
items:
  - { apiVersion: v1, kind: Service, metadata: { name: orders }, spec: { ports: [{ port: 8080 }] } }
  - { apiVersion: v1, kind: Secret, metadata: { name: password }, stringData: { password: must-not-leak } }
  - apiVersion: v1
    kind: Secret
    metadata: { name: tls }
    type: kubernetes.io/tls
    data:
      tls.crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSUJwRENDQVVxZ0F3SUJBZ0lVSmZaVzJ2SE9iTlNRQ3RDMktmeEcxanY0RGxZd0NnWUlLb1pJemowRUF3SXcKR3pFWk1CY0dBMVVFQXd3UWMyaHZjQzVsZUdGdGNHeGxMbU52YlRBZ0Z3MHlOekF4TURNeE1ESTFOVGxhR0E4eQpNVEkyTVRJeE1ERXdNalUxT1Zvd0d6RVpNQmNHQTFVRUF3d1FjMmh2Y0M1bGVHRnRjR3hsTG1OdmJUQlpNQk1HCkJ5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEEwSUFCQWMyQW1PN1IxWjB5SGRyOWNPbmtHYS9mOGNFUm51R1U2b1UKUTQyYi9UVzJHQnoxZG9paWp2RktWemVUSXpLQXJ5dUNLeDR2akRMOFpNM1YyNGFjQnk2amFqQm9NQjBHQTFVZApEZ1FXQkJSUTJFTXNLY1Jia05CS2dXcGQyQmRGSDJqTVh6QWZCZ05WSFNNRUdEQVdnQlJRMkVNc0tjUmJrTkJLCmdXcGQyQmRGSDJqTVh6QWJCZ05WSFJFRUZEQVNnaEJ6YUc5d0xtVjRZVzF3YkdVdVkyOXRNQWtHQTFVZEV3UUMKTUFBd0NnWUlLb1pJemowRUF3SURTQUF3UlFJaEFQall5SlA3T2cyVkZFektmNTBHeXdjOEx5blY1SW5kWmlqegpBSFc4RUNrcEFpQk1mQzhBSXljVHBlY1hpZlB5UFdMZ0Q5TWdXSE1UdGY0eUluWWsrREdIZGc9PQotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==
      tls.key: LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0tCk1JR0hBZ0VBTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSEJHMHdhd0lCQVFRZ0ZhL213VGp6N1JHYUxoU24KQTgrY0xkSmkvdWRCbVgzSmxyQWFaa3ZlOWJ5aFJBTkNBQVFITmdKanUwZFdkTWgzYS9YRHA1Qm12My9IQkVaNwpobE9xRkVPTm0vMDF0aGdjOVhhSW9vN3hTbGMza3lNeWdLOHJnaXNlTDR3eS9HVE4xZHVHbkFjdQotLS0tLUVORCBQUklWQVRFIEtFWS0tLS0tCg==
  - { apiVersion: apps/v1, kind: Deployment, metadata: { name: orders } }
  - { apiVersion: gateway.networking.k8s.io/v1alpha2, kind: TCPRoute, metadata: { name: database } }
  - { apiVersion: example.com/v1, kind: LoginPolicy, metadata: { name: staff }, spec: { targetRefs: [{ kind: HTTPRoute, name: intranet }] } }
--- # The routes.
apiVersion: quorate.dev/v1alpha1
kind: RouteGuard
metadata: { name: customers }
spec:
  policies: ["permit(principal, action, resource);"]
  limits: [{ name: plan, quota: 100/min, per: [consumer] }]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: { name: orders }
spec:
  parentRefs: [{ name: edge }]
  rules:
    - matches: [{ path: { value: /orders } }]
      filters:
        - { type: ExtensionRef, extensionRef: { group: quorate.dev, kind: RouteGuard, name: customers } }
        - type: RequestHeaderModifier
          requestHeaderModifier:
            set: [{ name: Authorization, value: Bearer must-not-leak }, { name: X-Env, value: prod }]
      backendRefs: [{ name: orders, port: 8080 }]
    - matches: [{ headers: [{ name: X-Api-Key, value: must-not-leak }] }]
      backendRefs: [{ name: orders, port: 8080 }]
    - matches: [{ path: { value: /admin } }]
      filters: [{ type: ExtensionRef, extensionRef: { group: example.com, kind: Middleware, name: login } }]
      backendRefs: [{ name: orders, port: 8080 }]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: { name: stray }
spec: { parentRefs: [{ name: missing }] }
