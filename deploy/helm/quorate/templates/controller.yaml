{{- /* The Gateway API controller (docs/gateway-api.md). A release that reuses older values has none of its defaults. */}}
{{- define "controller-selector" -}}
app.kubernetes.io/name: quorate-controller
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "controller-labels" -}}
{{- mustMergeOverwrite (include "labels" . | fromYaml) (include "controller-selector" . | fromYaml) | toYaml }}
{{- end }}

{{- if (.Values.controller).enabled }}
{{- $values := .Values.controller }}
{{- $service := $values.service | default dict }}
{{- $type := $service.type | default "LoadBalancer" }}
{{- $name := printf "%s-controller" .Release.Name }}
{{- $controllerName := $values.name | default "quorate.dev/gateway-controller" }}
{{- if dig "installCRD" true $values }}
{{- $definition := .Files.Get "files/routeguards.yaml" | required "the chart lacks files/routeguards.yaml" | fromYaml }}
---
# Deleting it would delete every RouteGuard.
{{ mustMergeOverwrite $definition (dict "metadata" (dict "annotations" (dict "helm.sh/resource-policy" "keep"))) | toYaml }}
{{- end }}
---
# Kept, because a controller that is still stopping would see its deletion, and delete all routes.
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: {{ $values.className | default "quorate" | quote }}
  labels: {{- include "controller-labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  controllerName: {{ quote $controllerName }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "controller-labels" . | nindent 4 }}
spec:
  replicas: {{ dig "replicas" 1 $values }}
  selector:
    matchLabels: {{- include "controller-selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- mustMergeOverwrite (deepCopy (.Values.podLabels | default dict)) (include "controller-labels" . | fromYaml) | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      securityContext: {{- include "pod-security" . | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- include "placement" . | nindent 6 }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "controller-selector" . | nindent 14 }}
      containers:
        - name: controller
          image: {{ include "image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/bin/quorate-controller]
          args:
            - --context=$(QUORATE_CONTEXT)
            - --namespace={{ .Release.Namespace }}
            - --service={{ .Release.Name }}
            - {{ printf "--controller-name=%s" $controllerName | quote }}
            - {{ printf "--cluster-domain=%s" ($values.clusterDomain | default "cluster.local") | quote }}
            - --ops-bind={{ eq (.Values.ipFamily | default "IPv4") "IPv6" | ternary "[::]" "0.0.0.0" }}:9400
            - --log-level={{ $values.logLevel | default "info" }}
            - --service-type={{ $type }}
            {{- with $service.externalTrafficPolicy | default (eq $type "LoadBalancer" | ternary "Local" "") }}
            {{- if eq $type "ClusterIP" }}
            {{- fail "controller.service.externalTrafficPolicy needs controller.service.type LoadBalancer or NodePort" }}
            {{- end }}
            - --external-traffic-policy={{ . }}
            {{- end }}
            {{- range $key, $value := $service.annotations }}
            - {{ printf "--service-annotation=%s=%s" $key $value | replace "$" "$$" | quote }}
            {{- end }}
            {{- $lists := dict "allow-label" $service.allowedLabels "allow-annotation" $service.allowedAnnotations "allow-addresses" $service.allowedAddresses "pod-network" $values.podNetworks }}
            {{- range $flag, $list := $lists }}
            {{- range $list }}
            - {{ printf "--%s=%s" $flag . | quote }}
            {{- end }}
            {{- end }}
          env:
            - { name: QUORATE_CONTEXT, value: /run/quorate/context.toml }
          ports:
            - { name: ops, containerPort: 9400 }
          livenessProbe:
            httpGet: { path: /livez, port: ops }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: ops }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 5
          securityContext: {{- include "container-security" . | nindent 12 }}
          resources: {{- $values.resources | default (dict "requests" (dict "cpu" "200m" "memory" "128Mi") "limits" (dict "memory" "512Mi")) | toYaml | nindent 12 }}
          volumeMounts:
            - { name: context, mountPath: /run/quorate }
        - name: credentials
          image: {{ include "image" . }}-join
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/bin/sh, -c, {{ .Files.Get "files/credentials.sh" | replace "$" "$$" | quote }}]
          env:
            - { name: QUORATE_CONTEXT, value: /run/quorate/context.toml }
            - { name: OPERATOR, value: {{ $values.operator | default "kubernetes-controller" | quote }} }
            - { name: CLUSTER_SECRET, value: {{ .Release.Name }}-cluster }
            - { name: POD_NAMESPACE, value: {{ quote .Release.Namespace }} }
          securityContext: {{- include "container-security" . | nindent 12 }}
          resources: {{- include "helper-resources" . | nindent 12 }}
          volumeMounts:
            - { name: context, mountPath: /run/quorate }
            - { name: tmp, mountPath: /tmp }
      # Keys pass through both.
      volumes:
        - { name: context, emptyDir: { medium: Memory, sizeLimit: 4Mi } }
        - { name: tmp, emptyDir: { medium: Memory, sizeLimit: 4Mi } }
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "controller-labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "controller-selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [ { port: ops } ]
      from: {{- toYaml .Values.networkPolicy.ops | nindent 8 }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{- mustMergeOverwrite (include "controller-labels" . | fromYaml) (.Values.serviceMonitor.labels | default dict) | toYaml | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "controller-selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: ops
      path: /metrics
      interval: 15s
      relabelings:
        - action: replace
          targetLabel: cluster
          replacement: {{ .Values.serviceMonitor.cluster | default (printf "%s/%s" .Release.Namespace .Release.Name) | quote }}
{{- end }}
{{- end }}
