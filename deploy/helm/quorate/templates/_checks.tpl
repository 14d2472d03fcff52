{{- /* Rejects values that cannot work together, or cannot work now. `lookup` finds nothing in `helm template`. */}}
{{- define "checks" -}}
{{- if and (not .Values.autoscaling.enabled) (lt (int .Values.replicas) (int (include "eligible" .))) }}
{{- fail (printf "replicas must be at least %s, the number of voters and spares. For a single node, set voters to 1" (include "eligible" .)) }}
{{- end }}
{{- if and (eq (toString (.Values.serviceAccount).create) "false") .Values.serviceAccount.annotations }}
{{- fail "serviceAccount.annotations needs serviceAccount.create: annotate your own account yourself" }}
{{- end }}
{{- include "check-gateway-ports" . }}
{{- include "check-restore" . }}
{{- include "check-unheld-pods" . }}
{{- end }}

{{- /* The NetworkPolicy opens these ports to all clients. */}}
{{- define "check-gateway-ports" -}}
{{- range $name, $value := include "settings" . | fromJson }}
{{- if and ($.Values.controller).enabled (hasSuffix "_bind" $name) (regexMatch ":1[0-9]{4}$" $value) }}
{{- fail (printf "settings.%s needs another port: 10000 to 19999 are for the listeners of Gateways" $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "check-restore" -}}
{{- with (include "restore" . | fromJson).name }}
{{- $secret := (lookup "v1" "Secret" $.Release.Namespace (printf "%s-cluster" $.Release.Name)).data | default dict }}
{{- if and $secret.cluster (ne ($secret.restored | default "" | b64dec) .) }}
{{- fail (printf "restore begins a new cluster, but the Secret %s-cluster names one: uninstall the release and delete that Secret first (docs/kubernetes.md)" $.Release.Name) }}
{{- end }}
{{- else }}
{{- if not (kindIs "invalid" (.Values.restore).acceptLossAfter) }}
{{- fail "restore.acceptLossAfter needs restore.backup" }}
{{- end }}
{{- end }}
{{- end }}

{{- /*
Pods of an earlier chart have no container `hold`. Kubernetes would stop one of them while a lower pod is down, even if the
majority needs it.
*/}}
{{- define "check-unheld-pods" -}}
{{- $ready := 0 }}
{{- $down := "" }}
{{- $unheld := "" }}
{{- range until (int (include "eligible" .)) }}
{{- $name := printf "%s-%d" $.Release.Name . }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace $name }}
{{- $isReady := false }}
{{- range ($pod.status).conditions }}
{{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp)) }}
{{- end }}
{{- if not $isReady }}
{{- $down = $down | default $name }}
{{- else }}
{{- $ready = add1 $ready }}
{{- if and $down (not (first $pod.spec.containers).lifecycle) }}
{{- $unheld = $name }}
{{- end }}
{{- end }}
{{- end }}
{{- if and $unheld (include "hold-seconds" .) (eq (int $ready) (int (add1 (div .Values.voters 2)))) }}
{{- fail (printf "%s is not ready, so replacing %s would end the majority: upgrade when all pods are ready (docs/kubernetes.md)" $down $unheld) }}
{{- end }}
{{- end }}
