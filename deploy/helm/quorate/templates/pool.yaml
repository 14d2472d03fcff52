{{- if (.Values.pool).enabled }}
{{- if .Values.autoscaling.enabled }}
{{- fail "set either pool.enabled or autoscaling.enabled: the StatefulSet's autoscaler would count the pool's pods as its own" }}
{{- end }}
{{- $replicas := hasKey .Values.pool "replicas" | ternary .Values.pool.replicas 1 | int }}
{{- $autoscaling := .Values.pool.autoscaling | default dict }}
# Nodes without a volume: they join with one token, never vote, and leave the cluster when they stop.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-pool
  labels: {{- include "labels" . | nindent 4 }}
spec:
  {{- if not $autoscaling.enabled }}
  replicas: {{ $replicas }}
  {{- else }}
  {{- include "present-replicas" (list "Deployment" .Release.Namespace (printf "%s-pool" .Release.Name)) | nindent 2 }}
  {{- end }}
  selector:
    matchLabels: {{- include "pool-selector" . | nindent 6 }}
  template:
    metadata: {{- include "pod-metadata" . | nindent 6 }}
        app.kubernetes.io/component: pool
    spec:
      {{- include "node-pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ include "grace-period" . }}
      {{- with .Values.extraInitContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: quorate
          env:
            {{- include "node-environment" . | nindent 12 }}
            - name: POD_ADDRESS
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - name: QUORATE_CLUSTER_ADVERTISE
              value: {{ eq (.Values.ipFamily | default "IPv4") "IPv6" | ternary "[$(POD_ADDRESS)]:7400" "$(POD_ADDRESS):7400" | quote }}
            - { name: QUORATE_JOIN_PEER, value: {{ include "voters" . | quote }} }
            - name: QUORATE_JOIN_TOKEN
              valueFrom: { secretKeyRef: { name: {{ .Values.pool.tokenSecret | default (printf "%s-pool" .Release.Name) | quote }}, key: token } }
            {{- include "settings-environment" . | nindent 12 }}
          {{- include "node-container" . | nindent 10 }}
          {{- include "balancer-hook" . | nindent 10 }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: data
          emptyDir: {}
        {{- include "node-volumes" . | nindent 8 }}
{{- if $autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ .Release.Name }}-pool
  labels: {{- include "labels" . | nindent 4 }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: {{ .Release.Name }}-pool }
  minReplicas: {{ max 1 $replicas }}
  maxReplicas: {{ $autoscaling.maxReplicas | default 10 }}
  metrics:
    # 1 is a node at its target load.
    - type: Pods
      pods:
        metric: { name: quorate_nodes_wanted }
        target: { type: AverageValue, averageValue: "1" }
{{- end }}
{{- end }}
