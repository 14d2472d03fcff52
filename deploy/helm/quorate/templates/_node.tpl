{{- /*
What the pods of the StatefulSet and of the pool share.
`helm upgrade --reuse-values` ignores the defaults in values.yaml, so every value added after the first release must be optional.
*/}}

{{- /* A value as the node reads it. Helm parses numbers as floats, and `toString` prints large ones with an exponent. */}}
{{- define "scalar" -}}
{{ kindIs "string" . | ternary . (toJson .) }}
{{- end }}

{{- /* The settings of all nodes, as a JSON object of strings. `settings` overrides the listen addresses. */}}
{{- define "settings" -}}
{{- $all := dict }}
{{- $ipv6 := eq (.Values.ipFamily | default "IPv4") "IPv6" }}
{{- if $ipv6 }}
{{- $all = dict "gateway_bind" "[::]:8080" "cluster_bind" "[::]:7400" "ops_bind" "[::]:9400" }}
{{- /* The node requires an explicit choice about plain HTTP when HTTPS demands client certificates. */}}
{{- if and (.Values.settings).gateway_tls_client_ca (ne (toString .Values.settings.gateway_tls_client_certificates) "optional") }}
{{- $all = omit $all "gateway_bind" }}
{{- end }}
{{- end }}
{{- if or .Values.tls.enabled (and $ipv6 .Values.tls.secretName) }}
{{- $_ := set $all "gateway_tls_bind" ($ipv6 | ternary "[::]:8443" "0.0.0.0:8443") }}
{{- end }}
{{- if .Values.tls.secretName }}
{{- $_ := set $all "gateway_tls_certificates" "/etc/quorate/tls/tls.crt:/etc/quorate/tls/tls.key" }}
{{- end }}
{{- if .Values.backups.claim }}
{{- $_ := set $all "backup_folder" "/var/backups/quorate" }}
{{- end }}
{{- if (.Values.encryption).secretName }}
{{- if (.Values.settings).encryption_key_file }}
{{- fail "set either encryption.secretName or settings.encryption_key_file: a node reads one file of keys" }}
{{- end }}
{{- $_ := set $all "encryption_key_file" "/etc/quorate/encryption/keys" }}
{{- end }}
{{- range $name, $value := .Values.settings }}
{{- if not (or (kindIs "invalid" $value) (has $name ($.Files.Lines "files/settings.txt"))) }}
{{- fail (printf "settings.%s is not a node setting: see docs/settings.md. To remove it from a release, upgrade with --reset-then-reuse-values --set settings.%s=null" $name $name) }}
{{- end }}
{{- if kindIs "slice" $value }}
{{- $items := list }}
{{- range $value }}
{{- $items = append $items (include "scalar" .) }}
{{- end }}
{{- if $items }}
{{- $_ := set $all $name (join "," $items) }}
{{- end }}
{{- else if and (eq (toJson $value) "false") (regexMatch "_bind$|^access_log$|^log_level$" $name) }}
{{- /* YAML reads an unquoted `off` as false. */}}
{{- $_ := set $all $name "off" }}
{{- else if not (kindIs "invalid" $value) }}
{{- $_ := set $all $name (include "scalar" $value) }}
{{- end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{- define "node-environment" -}}
- name: QUORATE_NAME
  valueFrom: { fieldRef: { fieldPath: metadata.name } }
# From Kubernetes 1.35 on; empty before.
- name: QUORATE_ZONE
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
# A folder of its own: file systems have others at the top.
- { name: QUORATE_DATA_DIR, value: /var/lib/quorate/node }
{{- end }}

{{- define "settings-environment" -}}
{{- range $name, $value := include "settings" . | fromJson }}
- { name: QUORATE_{{ upper $name }}, value: {{ quote $value }} }
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "environment-sources" -}}
{{- with .Values.envFrom }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* The port of the HTTPS listener, or nothing if the nodes have none. */}}
{{- define "https-port" -}}
{{- $bind := (include "settings" . | fromJson).gateway_tls_bind | default (empty .Values.tls.secretName | ternary "off" ":8443") }}
{{- regexFind "[0-9]+$" $bind }}
{{- end }}

{{- /* The port of the decisions listener, or nothing if the nodes have none. */}}
{{- define "decisions-port" -}}
{{- regexFind "[0-9]+$" ((include "settings" . | fromJson).decisions_bind | default "off") }}
{{- end }}

{{- /* A duration such as 1min30s, in milliseconds. The node rejects malformed ones. */}}
{{- define "milliseconds" -}}
{{- $units := dict "ms" 1 "s" 1000 "m" 60000 "min" 60000 "h" 3600000 "d" 86400000 "w" 604800000 "y" 31536000000 }}
{{- $sum := 0 }}
{{- range regexFindAll "[0-9]+[a-z]+" (nospace .) -1 }}
{{- $sum = add $sum (mul (regexFind "[0-9]+" . | atoi) (get $units (regexFind "[a-z]+" .))) }}
{{- end }}
{{- $sum }}
{{- end }}

{{- /* The whole drain, and 20 s to hand over leadership and stop. The fallbacks are the node's defaults. */}}
{{- define "drain-seconds" -}}
{{- $settings := include "settings" . | fromJson }}
{{- $delay := include "milliseconds" ($settings.drain_delay | default "5s") }}
{{- $timeout := include "milliseconds" ($settings.drain_timeout | default "30s") }}
{{- max 60 (add 20 (div (add $delay $timeout 999) 1000)) }}
{{- end }}

{{- define "stop-seconds" -}}
{{- add (include "balancer-seconds" .) (include "drain-seconds" .) }}
{{- end }}

{{- /* For a node that is not held: one of the pool, or one that has failed a probe. */}}
{{- define "grace-period" -}}
{{- .Values.terminationGracePeriodSeconds | default (include "stop-seconds" .) | int64 }}
{{- end }}

{{- define "pod-annotations" -}}
{{- with .Values.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "pod-metadata" -}}
{{- include "pod-annotations" . }}
labels: {{- include "chart-labels" . | nindent 2 }}
  {{- include "pod-labels" . | nindent 2 }}
{{- end }}

{{- define "node-pod" -}}
serviceAccountName: {{ include "account" . }}
automountServiceAccountToken: false
# Kubernetes would put variables like QUORATE_PORT into the environment.
enableServiceLinks: false
securityContext: {{- include "pod-security" . | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- include "pod-fields" . }}
{{- include "fields" (list .Values "affinity" "topologySpreadConstraints" "shareProcessNamespace") }}
{{- end }}

{{- /* For pods without a node. Anti-affinity that keeps the nodes apart could leave no host for them. */}}
{{- define "placement" -}}
{{- include "pod-fields" . }}
{{- with (.Values.affinity).nodeAffinity }}
affinity:
  nodeAffinity: {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}

{{- define "pod-fields" -}}
{{- include "fields" (list .Values "nodeSelector" "tolerations" "priorityClassName" "runtimeClassName" "schedulerName" "dnsConfig" "hostAliases") }}
{{- end }}

{{- define "node-container" -}}
image: {{ include "image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- include "environment-sources" . }}
ports:
  - { name: http, containerPort: 8080 }
  - { name: https, containerPort: {{ include "https-port" . | default 8443 }} }
  - { name: cluster, containerPort: 7400 }
  - { name: ops, containerPort: 9400 }
  {{- with include "decisions-port" . }}
  - { name: decisions, containerPort: {{ . }} }
  {{- end }}
# Loading a large state takes its time.
startupProbe:
  httpGet: { path: /livez, port: ops }
  periodSeconds: 2
  failureThreshold: 300
  terminationGracePeriodSeconds: {{ include "grace-period" . }}
livenessProbe:
  httpGet: { path: /livez, port: ops }
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
  terminationGracePeriodSeconds: {{ include "grace-period" . }}
readinessProbe:
  httpGet: { path: {{ .Values.readiness }}, port: ops }
  periodSeconds: 2
  failureThreshold: 2
securityContext: {{- include "container-security" . | nindent 2 }}
resources: {{- toYaml .Values.resources | nindent 2 }}
volumeMounts: {{- include "node-mounts" . | nindent 2 }}
{{- end }}

{{- /* The init container has these too: it runs the node's program with the same settings. */}}
{{- define "node-mounts" -}}
- { name: data, mountPath: /var/lib/quorate }
{{- if .Values.backups.claim }}
- { name: backups, mountPath: /var/backups/quorate }
{{- end }}
{{- if .Values.tls.secretName }}
- { name: tls, mountPath: /etc/quorate/tls, readOnly: true }
{{- end }}
{{- if (.Values.encryption).secretName }}
{{- /* Without `subPath`, which would keep the keys of the pod's start. */}}
- { name: encryption-keys, mountPath: /etc/quorate/encryption, readOnly: true }
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "node-volumes" -}}
{{- if .Values.backups.claim }}
- name: backups
  persistentVolumeClaim: { claimName: {{ .Values.backups.claim }} }
{{- end }}
{{- if .Values.tls.secretName }}
- name: tls
  secret: { secretName: {{ .Values.tls.secretName }} }
{{- end }}
{{- with (.Values.encryption).secretName }}
- name: encryption-keys
  {{- /* The mode is 0440: the node reads it as a member of `fsGroup`. */}}
  secret: { secretName: {{ quote . }}, defaultMode: 288, items: [{ key: keys, path: keys }] }
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}
