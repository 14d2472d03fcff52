{{- if and .Values.spares (not .Values.autoscaling.enabled) (lt (int .Values.replicas) (int (include "eligible" .))) }}
{{- fail (printf "replicas must be at least %s, the number of voters and spares" (include "eligible" .)) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "labels" . | nindent 4 }}
spec:
  {{- if not .Values.autoscaling.enabled }}
  replicas: {{ .Values.replicas }}
  {{- else }}
  {{- include "present-replicas" (list "StatefulSet" .Release.Namespace .Release.Name) | nindent 2 }}
  {{- end }}
  serviceName: {{ .Release.Name }}-nodes
  # One after the other, the first pod would wait for a majority that is not started.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "selector" . | nindent 6 }}
  template:
    metadata:
      {{- include "pod-annotations" . | nindent 6 }}
      labels: {{- include "labels" . | nindent 8 }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      {{- include "node-pod" . | nindent 6 }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread.hosts }}
          {{- if and .Values.spread.hostPerVoter (eq .Values.spread.hosts "DoNotSchedule") }}
          # Otherwise two voters share a host when there are fewer hosts than voters.
          minDomains: {{ .Values.voters }}
          {{- end }}
          # Otherwise a host whose taint keeps the pods away counts as an empty one, and holds back further pods.
          nodeTaintsPolicy: Honor
          labelSelector: {{- include "stateful-selector" . | nindent 12 }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread.zones }}
          nodeTaintsPolicy: Honor
          labelSelector: {{- include "stateful-selector" . | nindent 12 }}
      initContainers:
        - name: join
          image: {{ include "image" . }}-join
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/bin/sh, /join/join.sh, prepare]
          env: &environment
            {{- include "node-environment" . | nindent 12 }}
            - { name: QUORATE_CLUSTER_ADVERTISE, value: "$(QUORATE_NAME).{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc:7400" }
            - { name: QUORATE_VOTERS, value: {{ .Values.voters | quote }} }
            {{- include "settings-environment" . | nindent 12 }}
            {{- include "join-environment" . | nindent 12 }}
          {{- include "environment-sources" . | nindent 10 }}
          securityContext: {{- include "container-security" . | nindent 12 }}
          resources:
            requests: { cpu: 50m, memory: 64Mi }
            limits: { memory: 256Mi }
          volumeMounts:
            {{- include "node-mounts" . | nindent 12 }}
            {{- include "join-mounts" . | nindent 12 }}
      containers:
        - name: quorate
          env: *environment
          {{- include "node-container" . | nindent 10 }}
      volumes:
        {{- include "join-volumes" . | nindent 8 }}
        {{- include "node-volumes" . | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
---
# At most one node at a time is taken away on purpose: the others are a majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector: {{- include "stateful-selector" . | nindent 4 }}
{{- if .Values.autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "labels" . | nindent 4 }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: StatefulSet, name: {{ .Release.Name }} }
  minReplicas: {{ max .Values.replicas (include "eligible" .) }}
  maxReplicas: {{ .Values.autoscaling.maxReplicas }}
  metrics:
    - type: Resource
      resource: { name: cpu, target: { type: Utilization, averageUtilization: {{ .Values.autoscaling.cpu }} } }
{{- end }}
