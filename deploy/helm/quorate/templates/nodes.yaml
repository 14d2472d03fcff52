{{- include "checks" . }}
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
  # Kubernetes then replaces a pod even while another is down, which the container `hold` makes safe.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "selector" . | nindent 6 }}
  template:
    metadata: {{- include "pod-metadata" . | nindent 6 }}
    spec:
      {{- include "node-pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ include "held-grace-period" . }}
      {{- if not .Values.topologySpreadConstraints }}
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
      {{- end }}
      initContainers:
        {{- with .Values.extraInitContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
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
          # A restore loads the whole state. These resources do not add to the node's, which starts later.
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            {{- include "node-mounts" . | nindent 12 }}
            {{- include "join-mounts" . | nindent 12 }}
        {{- include "leave-container" . | nindent 8 }}
      containers:
        - name: quorate
          env: *environment
          {{- include "node-container" . | nindent 10 }}
          {{- if include "hold-seconds" . }}
          lifecycle:
            preStop:
              httpGet: { path: /cgi-bin/release, port: 9401 }
        {{- include "hold-container" . | nindent 8 }}
          {{- else }}
          {{- include "balancer-hook" . | nindent 10 }}
          {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: hold
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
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
