{{- /* What happens when a pod of the StatefulSet stops: files/hold.sh and files/leave.sh. */}}

{{- /* How long a terminating pod stays ready. With externalTrafficPolicy: Local, its host drops the connections that a
load balancer sends after that, until the balancer's health check has noticed. The drain keeps its part of a short
grace period. */}}
{{- define "balancer-seconds" -}}
{{- $controller := .Values.controller | default dict }}
{{- $ofGateways := and $controller.enabled (eq (($controller.service).type | default "LoadBalancer") "LoadBalancer") }}
{{- $room := sub (.Values.terminationGracePeriodSeconds | default 604800) (include "drain-seconds" .) }}
{{- if or (eq .Values.service.type "LoadBalancer") $ofGateways }}{{ min 30 (max 0 $room) }}{{ else }}0{{ end }}
{{- end }}

{{- /* That wait for a node without the container `hold`. Kubernetes 1.29 lacks this hook. */}}
{{- define "balancer-hook" -}}
{{- if and (ne (include "balancer-seconds" .) "0") (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) -}}
lifecycle: { preStop: { sleep: { seconds: {{ include "balancer-seconds" . }} } } }
{{- end }}
{{- end }}

{{- /* A week by default, so that a rollout can wait for a host's repair. */}}
{{- define "held-grace-period" -}}
{{- .Values.terminationGracePeriodSeconds | default (max 604800 (include "stop-seconds" .)) | int64 }}
{{- end }}

{{- /* How long a voter may wait for the others, or nothing if the drain needs the whole grace period. */}}
{{- define "hold-seconds" -}}
{{- with max 0 (sub (include "held-grace-period" .) (include "stop-seconds" .)) }}{{ . }}{{ end }}
{{- end }}

{{- /* Given (list ROOT NAME), a container that runs files/NAME.sh. Kubernetes would expand `$(NAME)`, and turns `$$` into `$`. */}}
{{- define "script-container" -}}
{{- $root := first . }}
{{- $script := regexReplaceAll "(?m)^ *# .*\n|^#\n" ($root.Files.Get (printf "files/%s.sh" (last .))) "" -}}
name: {{ last . }}
image: {{ include "image" $root }}-join
imagePullPolicy: {{ $root.Values.image.pullPolicy }}
command: [/bin/sh, -c, {{ $script | replace "$(" "$$(" | toJson }}]
securityContext: {{- include "container-security" $root | nindent 2 }}
resources: {{- include "helper-resources" $root | nindent 2 }}
env:
  - name: POD_NAME
    valueFrom: { fieldRef: { fieldPath: metadata.name } }
{{- end }}

{{- define "hold-container" -}}
{{- $voters := list }}
{{- range until (int .Values.voters) }}
{{- $voters = append $voters (printf "%s-%d" $.Release.Name .) }}
{{- end -}}
- {{ include "script-container" (list . "hold") | indent 2 | trim }}
    - { name: DOMAIN, value: {{ include "domain" . }} }
    - { name: FIRST_VOTERS, value: {{ join " " $voters | quote }} }
    - { name: BALANCER_SECONDS, value: {{ include "balancer-seconds" . | quote }} }
    - { name: HOLD_SECONDS, value: {{ include "hold-seconds" . | quote }} }
  ports: [{ name: hold, containerPort: 9401 }]
  volumeMounts: [{ name: hold, mountPath: /tmp }]
{{- end }}

{{- define "leave-container" -}}
- {{ include "script-container" (list . "leave") | indent 2 | trim }}
    {{- include "join-environment" . | nindent 4 }}
  restartPolicy: Always
  volumeMounts: {{- include "join-mounts" . | nindent 4 }}
    - { name: hold, mountPath: /hold }
{{- end }}
