{{/* Each template takes the root context, or a list that begins with it. */}}

{{- define "muster.clusterName" -}}
{{ .Values.clusterName | default .Release.Name }}
{{- end }}

{{- define "muster.secretName" -}}
{{ .Values.existingSecret | default (printf "%s-ca" .Release.Name) }}
{{- end }}

{{/* (list $ COMPONENT): labels, which are also selectors and so never change. */}}
{{- define "muster.labels" -}}
app.kubernetes.io/name: muster
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* (list $ SUFFIX COMPONENT): the metadata of the object RELEASE-SUFFIX. */}}
{{- define "muster.metadata" -}}
{{- $root := first . -}}
name: {{ printf "%s-%s" $root.Release.Name (index . 1) | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "muster.labels" (list $root (last .)) | nindent 2 }}
{{- end }}

{{/* The controllers' DNS names, which outlast their pods' addresses. */}}
{{- define "muster.controllers" -}}
{{- $names := list }}
{{- range until (int .Values.controller.replicas) }}
{{- $names = append $names (printf "%s-controller-%d.%[1]s-controller.%[3]s.svc.%[4]s" $.Release.Name . $.Release.Namespace $.Values.clusterDomain) }}
{{- end }}
{{- join "," $names }}
{{- end }}

{{/* The names under which clients reach any controller: those of the two Services, and those that the values add. */}}
{{- define "muster.tlsNames" -}}
{{- $names := list }}
{{- range list "api" "console" }}
{{- $service := printf "%s-%s" $.Release.Name . }}
{{- $qualified := printf "%s.%s" $service $.Release.Namespace }}
{{- $names = concat $names (list $service $qualified (printf "%s.svc" $qualified) (printf "%s.svc.%s" $qualified $.Values.clusterDomain)) }}
{{- end }}
{{- if and .Values.console.url (not .Values.console.tlsSecret) }}
{{- $names = append $names (urlParse .Values.console.url).hostname }}
{{- end }}
{{- concat $names (.Values.api.tlsNames | default list) | join "," }}
{{- end }}

{{/* The pools as YAML, each completed from poolDefaults. A pool's own key replaces the default as a whole; null removes a pool. */}}
{{- define "muster.pools" -}}
{{- $pools := dict }}
{{- range $name, $own := .Values.pools }}
{{- $pool := deepCopy $.Values.poolDefaults }}
{{- range $key, $value := $own }}
{{- $_ := set $pool $key $value }}
{{- end }}
{{- if not (kindIs "invalid" $own) }}
{{- $_ := set $pools $name $pool }}
{{- end }}
{{- end }}
{{- toYaml $pools }}
{{- end }}

{{/* A quantity as a number of MiB, rounded down. The API server may return one in bytes or thousandths of a byte. */}}
{{- define "muster.mebibytes" -}}
{{- $decimal := dict "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 }}
{{- $binary := dict "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 }}
{{- $unit := get (merge $decimal $binary) (regexFind "[A-Za-z]*$" .) }}
{{- divf (mulf (regexFind "^[0-9.]+" .) $unit) 0x1p20 | floor | int64 }}
{{- end }}

{{/* (list NAME VALUE): refuses a value that is no size. */}}
{{- define "muster.checkSize" -}}
{{- $text := toString (last .) }}
{{- if not (and (regexMatch "^[0-9]+([.][0-9]+)?(k|Ki|[MGTP]i?)$" $text) (regexMatch "[1-9]" $text)) }}
{{- fail (printf "%s is %q; write a positive number and one of the units k, M, G, T, P, Ki, Mi, Gi, Ti and Pi, such as 900G or 1.5Ti" (first .) $text) }}
{{- end }}
{{- end }}

{{/* (list FLAG OPTIONS): one argument for each option. Kubernetes would expand $(NAME), and reads $$ as $. */}}
{{- define "muster.options" -}}
{{- range $name, $value := last . }}
- {{ printf "--%s=%s=%s" (first $) $name $value | replace "$" "$$" | quote }}
{{- end }}
{{- end }}

{{/* A container's env as the list of MUSTER_POD_VARIABLES. A "-" withholds a variable from jobs: its value comes from a Secret. */}}
{{- define "muster.podVariables" -}}
{{- $names := list }}
{{- $secrets := list "MUSTER_JOIN_TOKEN" }}
{{- range $variable := . }}
{{- $isSecret := hasKey ($variable.valueFrom | default dict) "secretKeyRef" }}
{{- range $secrets }}
{{- $isSecret = or $isSecret (contains (printf "$(%s)" .) (toString $variable.value)) }}
{{- end }}
{{- if $isSecret }}
{{- $secrets = append $secrets $variable.name }}
{{- end }}
{{- $names = append $names (printf "%s%s" (ternary "-" "" $isSecret) $variable.name) }}
{{- end }}
{{- join "," $names }}
{{- end }}

{{/* (list $ VALUES): the settings that every pod has, from the values of its kind. */}}
{{- define "muster.podSettings" -}}
# A Service's variables, such as MUSTER_API_PORT, would pass for Muster's own.
enableServiceLinks: false
{{- with (first .).Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick (last .) "nodeSelector" "tolerations" "affinity" "priorityClassName" "runtimeClassName" "resourceClaims" }}
{{- if $value }}
{{ toYaml (dict $key $value) }}
{{- end }}
{{- end }}
{{- end }}

{{/* (list $ VALUES) */}}
{{- define "muster.image" -}}
image: {{ (last .).image | default (first .).Values.image | quote }}
imagePullPolicy: {{ (first .).Values.imagePullPolicy }}
{{- end }}

{{/* These values are missing after `helm upgrade --reuse-values` from a chart without them. Each gives "true" or nothing. */}}
{{- define "muster.hasSSH" -}}
{{ if (.Values.login.ssh).enabled }}true{{ end }}
{{- end }}
{{- define "muster.hasTopology" -}}
{{ if (.Values.topology).enabled }}true{{ end }}
{{- end }}

{{/* (list $ ROLE): the command of a pod in which users work, after the daemons that it needs. They are in its container, to share its files and processes. */}}
{{- define "muster.command" -}}
{{- $hasSSH := and (eq (last .) "login") (include "muster.hasSSH" (first .)) }}
{{- $command := list "muster" "host" "run" (last .) }}
{{- $script := list }}
{{- if (first .).Values.sssdSecret }}
{{- $script = append $script "test -x /usr/sbin/sssd || { echo 'sssdSecret needs an image with SSSD: see docs/operator/kubernetes.md'; exit 1; }" }}
{{- $script = append $script "install -m 600 /etc/muster-sssd/sssd.conf /etc/sssd/; env -i /usr/sbin/sssd --daemon --logger=stderr" }}
{{- end }}
{{- if $hasSSH }}
{{- $script = append $script "install -d -m 755 -o root /run/sshd; sshd='/usr/sbin/sshd -f /etc/muster-ssh/sshd_config'; $sshd -t" }}
{{- $script = append $script "while :; do $sshd -D -e || sleep 1; done &" }}
{{- end }}
{{- if $script -}}
command: {{ concat (list "sh" "-ec" (append $script `exec "$@"` | join "\n") "sh") $command | toJson }}
{{- else -}}
command: [{{ join ", " $command }}]
{{- end }}
{{- end }}

{{- define "muster.readinessProbe" -}}
readinessProbe:
  httpGet: {path: /readyz, port: 7810}
  periodSeconds: 5
  timeoutSeconds: 4
{{- end }}

{{- define "muster.livenessProbe" -}}
livenessProbe:
  httpGet: {path: /healthz, port: 7810}
  timeoutSeconds: 5
  failureThreshold: 6
{{- end }}

{{- define "muster.scrapeAnnotations" -}}
{{- if .Values.metrics.enabled }}
prometheus.io/scrape: "true"
prometheus.io/port: "7811"
{{- end }}
{{- end }}

{{/* The mounts of every pod. Each kind of pod supplies the volume "state" itself. */}}
{{- define "muster.mounts" -}}
- {name: state, mountPath: /var/lib/muster}
- {name: etc, mountPath: /etc/muster}
- {name: run, mountPath: /run/muster}
{{- if .Values.users }}
- {name: users, mountPath: /etc/passwd, subPath: passwd, readOnly: true}
- {name: users, mountPath: /etc/group, subPath: group, readOnly: true}
{{- end }}
{{- end }}

{{- define "muster.volumes" -}}
- {name: etc, emptyDir: {}}
- {name: run, emptyDir: {}}
{{- if .Values.users }}
- {name: users, configMap: {name: {{ .Release.Name }}-users}}
{{- end }}
{{- end }}

{{/* (list $ VALUES): the mounts of a pod in which users work. /tmp stays the image's: an emptyDir has no sticky bit. */}}
{{- define "muster.userMounts" -}}
{{ include "muster.mounts" (first .) }}
- {name: shared, mountPath: {{ (first .).Values.sharedVolume.mountPath | quote }}}
{{- if (first .).Values.sssdSecret }}
- {name: sssd, mountPath: /etc/muster-sssd, readOnly: true}
{{- end }}
{{- with (last .).volumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* (list $ VALUES) */}}
{{- define "muster.userVolumes" -}}
{{- $root := first . }}
{{- $shared := $root.Values.sharedVolume -}}
{{ include "muster.volumes" $root }}
- {name: state, emptyDir: {}}
- name: shared
  {{- if or $shared.existingClaim $shared.size }}
  persistentVolumeClaim:
    claimName: {{ $shared.existingClaim | default (printf "%s-shared" $root.Release.Name) | quote }}
  {{- else }}
  emptyDir: {}
  {{- end }}
{{- with $root.Values.sssdSecret }}
- {name: sssd, secret: {secretName: {{ quote . }}, defaultMode: 256}} # 0400
{{- end }}
{{- with (last .).volumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* (list $ VALUES): creates missing home directories. A volume that refuses root must not keep the pod from starting. */}}
{{- define "muster.createHomes" -}}
{{- $root := first . }}
{{- if $root.Values.users }}
initContainers:
  - name: homes
    {{- include "muster.image" . | nindent 4 }}
    command:
      - sh
      - -c
      - |
        {{- if not (or $root.Values.sharedVolume.existingClaim $root.Values.sharedVolume.size) }}
        chmod 755 {{ $root.Values.sharedVolume.mountPath }}
        {{- end }}
        while IFS=: read -r _ _ uid gid _ home _; do
          case $uid in 0 | 65534) continue ;; esac
          test -e "$home" || install -d -m 750 -o "$uid" -g "$gid" "$home"
        done < /etc/passwd
        true
    # A login pod must request no more than its values say. Equal requests and limits keep a compute pod Guaranteed.
    resources:
      {{- (last .).resources | default (dict "limits" (dict "cpu" "100m" "memory" "64Mi")) | toYaml | nindent 6 }}
    volumeMounts:
      - {name: shared, mountPath: {{ $root.Values.sharedVolume.mountPath | quote }}}
      - {name: users, mountPath: /etc/passwd, subPath: passwd, readOnly: true}
{{- end }}
{{- end }}
