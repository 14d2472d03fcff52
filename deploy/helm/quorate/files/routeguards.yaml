# The reference is docs/rules/gateway-api.md. A test in node/kubernetes compares these fields with the code.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: routeguards.quorate.dev
  annotations:
    # Deleting the definition would delete every guard, and close their routes.
    helm.sh/resource-policy: keep
spec:
  group: quorate.dev
  scope: Namespaced
  names: { kind: RouteGuard, listKind: RouteGuardList, plural: routeguards, singular: routeguard }
  versions:
    - name: v1alpha1
      served: true
      storage: true
      subresources: { status: {} }
      additionalPrinterColumns:
        - { name: Accepted, type: string, jsonPath: '.status.conditions[?(@.type=="Accepted")].status' }
        - { name: Programmed, type: string, jsonPath: '.status.conditions[?(@.type=="Programmed")].status' }
        - { name: Age, type: date, jsonPath: .metadata.creationTimestamp }
      schema:
        openAPIV3Schema:
          description: The authentication, policies and limits of its targets, and of the rules that name it in a filter.
          type: object
          # A misspelt field must reach the controller, which closes the routes. Dropping it could open them.
          x-kubernetes-preserve-unknown-fields: true
          required: [spec]
          properties:
            apiVersion: { type: string }
            kind: { type: string }
            metadata: { type: object }
            spec:
              type: object
              x-kubernetes-preserve-unknown-fields: true
              properties:
                authenticate:
                  description: >-
                    How callers authenticate: api_key (the default), basic, client_certificate, token:ISSUER or
                    token:NAMESPACE/ISSUER. A final anonymous lets policies decide about requests without a credential.
                    With only none, the rules are open.
                  type: array
                  minItems: 1
                  items: { type: string }
                consumerNamespaces:
                  description: Other namespaces whose consumers may call. Each must allow that by a ReferenceGrant.
                  type: array
                  maxItems: 16
                  items: { type: string }
                policies:
                  description: Cedar statements. A request that none permits gets 403.
                  type: array
                  items: { type: string }
                limits:
                  description: The limits that must admit a request. All rules that name this guard share their counts.
                  type: array
                  maxItems: 8
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [name]
                  items:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    required: [name, per]
                    properties:
                      name:
                        description: Identifies the counts. With another name, they start again.
                        type: string
                        maxLength: 32
                        pattern: "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"
                      rate:
                        description: A token bucket that refills evenly, such as 100/s. Set this, quota or inFlight.
                        type: string
                      burst:
                        description: The bucket size of a rate. The default is one second's worth.
                        type: integer
                        minimum: 1
                      quota:
                        description: An amount per UTC calendar window, such as 100/min.
                        type: string
                      inFlight:
                        description: The maximum number of requests at once.
                        type: integer
                        minimum: 1
                      per:
                        description: "What to count by: key, consumer, ip, issuer, attribute:NAME, header:NAME, claim:NAME or all."
                        type: array
                        minItems: 1
                        items: { type: string }
                      scope:
                        description: One count across all nodes (the default), or one on each node.
                        type: string
                        enum: [cluster, node]
                      mode:
                        description: With shadow, the limit counts but never rejects.
                        type: string
                        enum: [enforce, shadow]
                      maxSubjects:
                        description: How many subjects get their own count. Required for ip and header:NAME.
                        type: integer
                        minimum: 1
                      whenUnavailable:
                        description: With local, a node that cannot reach the cluster admits its part of the limit.
                        type: string
                        enum: [deny, local]
                whenIsolated:
                  description: What a node does that has lost contact with the cluster. The default is deny.
                  type: string
                  enum: [deny, serve]
                targetRefs:
                  description: Gateways and routes of this namespace. The guard applies to their rules that name none.
                  type: array
                  maxItems: 16
                  items:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    required: [kind, name]
                    properties:
                      group: { type: string, enum: [gateway.networking.k8s.io] }
                      kind: { type: string, enum: [Gateway, HTTPRoute, GRPCRoute] }
                      name: { type: string }
            status:
              type: object
              properties:
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties:
                      type: { type: string }
                      status: { type: string }
                      reason: { type: string }
                      message: { type: string }
                      observedGeneration: { type: integer, format: int64 }
                      lastTransitionTime: { type: string, format: date-time }
                limits:
                  description: The last valid limits. They keep their counts while the guard is invalid.
                  type: array
                  maxItems: 8
                  items: { type: object, x-kubernetes-preserve-unknown-fields: true }
                targets:
                  description: The last found targets. They stay guarded while the guard is invalid or names a missing object.
                  type: array
                  items: { type: object, x-kubernetes-preserve-unknown-fields: true }
