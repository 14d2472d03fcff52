apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- merge dict (.Values.service.labels | default dict) (include "labels" . | fromYaml) | toYaml | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.externalTrafficPolicy | default (eq .Values.service.type "LoadBalancer" | ternary "Local" "") }}
  {{- if eq $.Values.service.type "ClusterIP" }}
  {{- fail "service.externalTrafficPolicy needs service.type LoadBalancer or NodePort" }}
  {{- end }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with include "fields" (list .Values.service "loadBalancerClass" "loadBalancerSourceRanges") }}
  {{- if ne $.Values.service.type "LoadBalancer" }}
  {{- fail "service.loadBalancerClass and service.loadBalancerSourceRanges need service.type LoadBalancer" }}
  {{- end }}
  {{- . | nindent 2 }}
  {{- end }}
  selector: {{- include "selector" . | nindent 4 }}
  ports:
    - { name: http, port: 80, targetPort: http }
    {{- if include "https-port" . }}
    - { name: https, port: 443, targetPort: https }
    {{- end }}
---
# Names of the nodes, for each other and for operators: also of those that are not ready, which need the others to become it.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "labels" . | nindent 4 }}
    quorate/metrics: "true"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "selector" . | nindent 4 }}
  ports:
    - { name: cluster, port: 7400, targetPort: cluster }
    - { name: ops, port: 9400, targetPort: ops }
{{- with include "decisions-port" . }}
---
# Apart from the clients' Service, which may be public.
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-decisions
  labels: {{- include "labels" $ | nindent 4 }}
spec:
  selector: {{- include "selector" $ | nindent 4 }}
  ports:
    - { name: decisions, port: {{ . }}, targetPort: decisions{{ if ne (include "settings" $ | fromJson | dig "decisions_tls" "") "true" }}, appProtocol: http{{ end }} }
{{- end }}
{{- with .Values.networkPolicy }}
{{- if .enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $.Release.Name }}
  labels: {{- include "labels" $ | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "selector" $ | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [ { port: http }, { port: https } ]
      from: {{- toYaml .gateway | nindent 8 }}
    {{- if ($.Values.controller).enabled }}
    # The listeners of Gateways.
    - ports: [ { port: 10000, endPort: 19999 } ]
      from: {{- toYaml .gateway | nindent 8 }}
    {{- end }}
    # A pod asks the others before it stops, and before a restore.
    - ports: [ { port: ops }, { port: 9401 } ]
      from:
        - podSelector:
            matchLabels: {{- include "selector" $ | nindent 14 }}
    - ports: [ { port: ops } ]
      from: {{- toYaml .ops | nindent 8 }}
    {{- if include "decisions-port" $ }}
    - ports: [ { port: decisions } ]
      from: {{- toYaml (hasKey . "decisions" | ternary .decisions (list (dict "namespaceSelector" dict))) | nindent 8 }}
    {{- end }}
    - ports: [ { port: cluster } ]
      from:
        - podSelector:
            matchLabels: {{- include "selector" $ | nindent 14 }}
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorate-renew
              app.kubernetes.io/instance: {{ $.Release.Name }}
        {{- if ($.Values.controller).enabled }}
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorate-controller
              app.kubernetes.io/instance: {{ $.Release.Name }}
        {{- end }}
        {{- with .admin }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{- merge dict (.Values.serviceMonitor.labels | default dict) (include "labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  # Alerts and dashboards look for the job `quorate`. Without this the job has the name of the Service.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "selector" . | nindent 6 }}
      quorate/metrics: "true"
  endpoints:
    - port: ops
      path: /metrics
      interval: 15s
      relabelings:
        - action: replace
          targetLabel: cluster
          replacement: {{ .Values.serviceMonitor.cluster | default (printf "%s/%s" .Release.Namespace .Release.Name) | quote }}
{{- end }}
