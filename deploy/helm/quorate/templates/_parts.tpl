{{- define "selector" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- /*
The StatefulSet's pods, without those of a pool. "selector" matches both and cannot change: a StatefulSet's selector is immutable.
Kubernetes sets this label itself, so pods that an upgrade has not replaced yet have it too.
*/}}
{{- define "stateful-selector" -}}
matchLabels: {{- include "selector" . | nindent 2 }}
matchExpressions:
  - { key: statefulset.kubernetes.io/pod-name, operator: Exists }
{{- end }}

{{- define "pool-selector" -}}
{{ include "selector" . }}
app.kubernetes.io/component: pool
{{- end }}

{{- define "chart-labels" -}}
{{ include "selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | replace "+" "_" | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "labels" -}}
{{ include "chart-labels" . }}
{{- include "common-labels" . | nindent 0 }}
{{- end }}

{{- define "common-labels" -}}
{{- with .Values.commonLabels }}{{ toYaml . }}{{ end }}
{{- end }}

{{- /* The user's labels for every pod. */}}
{{- define "pod-labels" -}}
{{- with merge dict (.Values.podLabels | default dict) (.Values.commonLabels | default dict) }}{{ toYaml . }}{{ end }}
{{- end }}

{{- define "account" -}}
{{ (.Values.serviceAccount).name | default .Release.Name }}
{{- end }}

{{- /* Given (list VALUES NAME...), those of the values that are set. Each has the name of its field in Kubernetes. */}}
{{- define "fields" -}}
{{- $values := first . }}
{{- range $name := rest . }}
{{- with get $values $name }}
{{ dict $name . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- /*
The present `replicas` of an autoscaled workload, given as (list KIND NAMESPACE NAME). Kubernetes resets the field to 1 when an
upgrade drops it, so enabling the autoscaler would stop the other pods. Zero is dropped, because it disables an autoscaler.
*/}}
{{- define "present-replicas" -}}
{{- with ((lookup "apps/v1" (index . 0) (index . 1) (index . 2)).spec).replicas }}
replicas: {{ . }}
{{- end }}
{{- end }}

{{- /* A tag cannot contain the `+` of a version. deploy/image/build.sh replaces it in the same way. */}}
{{- define "image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion | toString | replace "+" "_" }}
{{- end }}

{{- /* The number of pods that may vote. A release that reuses older values has no `spares`. */}}
{{- define "eligible" -}}
{{- add .Values.voters (.Values.spares | default 0) }}
{{- end }}

{{- /* The nodes that may vote, for those that look for the cluster. */}}
{{- define "voters" -}}
{{- $root := . }}
{{- $addresses := list }}
{{- range until (int (include "eligible" .)) }}
{{- $addresses = append $addresses (printf "%s-%d.%s-nodes.%s.svc:7400" $root.Release.Name . $root.Release.Name $root.Release.Namespace) }}
{{- end }}
{{- join "," $addresses }}
{{- end }}

{{- define "pod-security" -}}
{{- with .Values.podSecurityContext }}{{ toYaml . }}{{ else -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
# Once: it would open keys to the group at every start.
fsGroupChangePolicy: OnRootMismatch
seccompProfile: { type: RuntimeDefault }
{{- end }}
{{- end }}

{{- define "container-security" -}}
{{- with .Values.securityContext }}{{ toYaml . }}{{ else -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end }}
{{- end }}

{{- define "helper-resources" -}}
{{- with .Values.helperResources }}{{ toYaml . }}{{ else -}}
requests: { cpu: 10m, memory: 16Mi }
limits: { memory: 256Mi }
{{- end }}
{{- end }}

{{- /* The domain of the pods' names. */}}
{{- define "domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- /* The value `restore` as JSON, with its defaults and a `name` by which the Secret remembers it. */}}
{{- define "restore" -}}
{{- $restore := .Values.restore | default dict }}
{{- $wish := dict }}
{{- if $restore.backup }}
{{- $revision := kindIs "invalid" $restore.acceptLossAfter | ternary "" (include "scalar" $restore.acceptLossAfter) }}
{{- $wish = dict "backup" $restore.backup "acceptLossAfter" $revision "quotas" ($restore.quotas | default "continue") }}
{{- $_ := set $wish "name" (printf "%s@%s" $restore.backup $revision) }}
{{- end }}
{{- toJson $wish }}
{{- end }}

{{- /* What files/join.sh needs. The node itself sees neither the account nor the Secret. */}}
{{- define "join-environment" -}}
- { name: CLUSTER_SECRET, value: {{ .Release.Name }}-cluster }
- { name: VOTERS, value: {{ include "voters" . | quote }} }
- { name: DOMAIN, value: {{ include "domain" . }} }
- { name: ELIGIBLE, value: {{ include "eligible" . | quote }} }
- name: POD_NAMESPACE
  valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
{{- end }}

{{- define "join-mounts" -}}
- { name: join, mountPath: /join, readOnly: true }
- { name: account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
- { name: tmp, mountPath: /tmp }
{{- end }}

{{- define "join-volumes" -}}
- name: join
  configMap: { name: {{ .Release.Name }}-join }
- name: account
  projected:
    sources:
      - serviceAccountToken: { path: token, expirationSeconds: 3600 }
      - configMap: { name: kube-root-ca.crt, items: [ { key: ca.crt, path: ca.crt } ] }
# Keys pass through it.
- name: tmp
  emptyDir: { medium: Memory, sizeLimit: 16Mi }
{{- end }}
