# Nodes that follow the load: they join the cluster of the Helm chart with one token, never vote, and leave it when they are taken away. For the
# release `quorate` in the namespace `gateway`; change these names, and the image, to yours.
# Prefer the chart's `pool.enabled`, whose pods share the release's settings and volumes. These pods serve only plain HTTP, over IPv4.
#
#   token=$(quoratectl cluster join-token --nodes 10 --expires 365d --output json | jq --raw-output .token)
#   kubectl --namespace gateway create secret generic quorate-pool --from-literal "token=$token"
#   kubectl apply --filename pool.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quorate-pool
  namespace: gateway
spec:
  selector:
    matchLabels: { app.kubernetes.io/component: quorate-pool }
  template:
    metadata:
      labels:
        # By these two the Service of the chart sends them requests, and the other nodes are reached.
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: quorate
        app.kubernetes.io/component: quorate-pool
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      # More than drain_delay and the 30 s that requests may take.
      terminationGracePeriodSeconds: 60
      containers:
        - name: quorate
          # The tag of your build (docs/building.md#versions). `helm upgrade` does not change it.
          image: quorate:0.16.0
          env:
            - name: QUORATE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_ADDRESS
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - { name: QUORATE_CLUSTER_ADVERTISE, value: "$(POD_ADDRESS):7400" }
            - { name: QUORATE_DATA_DIR, value: /var/lib/quorate/node }
            # Until all hosts know that the pod is going.
            - { name: QUORATE_DRAIN_DELAY, value: 10s }
            - name: QUORATE_JOIN_PEER
              value: quorate-0.quorate-nodes.gateway.svc:7400,quorate-1.quorate-nodes.gateway.svc:7400,quorate-2.quorate-nodes.gateway.svc:7400
            - name: QUORATE_JOIN_TOKEN
              valueFrom: { secretKeyRef: { name: quorate-pool, key: token } }
          ports:
            - { name: http, containerPort: 8080 }
            # No port is named https, so the Service sends these pods nothing from port 443.
            - { name: cluster, containerPort: 7400 }
            - { name: ops, containerPort: 9400 }
          startupProbe:
            httpGet: { path: /livez, port: ops }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /livez, port: ops }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /serving, port: ops }
            periodSeconds: 2
            failureThreshold: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources:
            requests: { cpu: 500m, memory: 512Mi }
            limits: { memory: 2Gi }
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
      volumes:
        # Nothing is to be kept: each pod is a new node.
        - name: data
          emptyDir: {}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: quorate-pool
  namespace: gateway
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: quorate-pool }
  minReplicas: 1
  maxReplicas: 10
  metrics:
    # 1 is a node that has as much to do as it should. It takes an adapter that gives Kubernetes the metrics of Prometheus.
    - type: Pods
      pods:
        metric: { name: quorate_nodes_wanted }
        target: { type: AverageValue, averageValue: "1" }
