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

{{- define "labels" -}}
{{ include "selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | replace "+" "_" | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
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
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
# Once: it would open keys to the group at every start.
fsGroupChangePolicy: OnRootMismatch
seccompProfile: { type: RuntimeDefault }
{{- end }}

{{- define "container-security" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end }}

{{- /* What files/join.sh needs. The node itself sees neither the account nor the Secret. */}}
{{- define "join-environment" -}}
- { name: CLUSTER_SECRET, value: {{ .Release.Name }}-cluster }
- { name: VOTERS, value: {{ include "voters" . | quote }} }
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
