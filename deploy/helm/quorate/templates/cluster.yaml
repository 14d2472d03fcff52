# Which cluster the pods belong to, and the context of an admin: written by the pods (files/join.sh). It must outlive the release, as the volumes do.
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-cluster
  labels: {{- include "labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
{{- if ne (toString (.Values.serviceAccount).create) "false" }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "account" . }}
  labels: {{- include "labels" . | nindent 4 }}
  {{- include "fields" (list (.Values.serviceAccount | default dict) "annotations") | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ .Release.Name }}-cluster]
    verbs: [get, patch]
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ .Release.Name }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [{{ .Release.Namespace | quote }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }} }
subjects:
  - { kind: ServiceAccount, name: {{ include "account" . }}, namespace: {{ .Release.Namespace }} }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-join
  labels: {{- include "labels" . | nindent 4 }}
data:
  join.sh: |
    {{- .Files.Get "files/join.sh" | nindent 4 }}
  restore.json: {{ include "restore" . | quote }}
---
# The admin's certificate lasts 90 days and renews itself while it is used.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-renew
  labels: {{- include "labels" . | nindent 4 }}
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels:
            app.kubernetes.io/name: quorate-renew
            app.kubernetes.io/instance: {{ .Release.Name }}
            {{- include "pod-labels" . | nindent 12 }}
        spec:
          restartPolicy: Never
          serviceAccountName: {{ include "account" . }}
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext: {{- include "pod-security" . | nindent 12 }}
          {{- with .Values.image.pullSecrets }}
          imagePullSecrets: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- include "placement" . | nindent 10 }}
          containers:
            - name: renew
              image: {{ include "image" . }}-join
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              command: [/bin/sh, /join/join.sh, renew]
              env: {{- include "join-environment" . | nindent 16 }}
              securityContext: {{- include "container-security" . | nindent 16 }}
              resources: {{- include "helper-resources" . | nindent 16 }}
              volumeMounts: {{- include "join-mounts" . | nindent 16 }}
          volumes: {{- include "join-volumes" . | nindent 12 }}
