{{- if .Values.users }}
# A user without a gid has a group of the same name and number.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "muster.metadata" (list . "users" "login") | nindent 2 }}
data:
  passwd: |
    root:*:0:0::/root:/bin/bash
    nobody:*:65534:65534::/nonexistent:/usr/sbin/nologin
    {{- if include "muster.hasSSH" . }}
    sshd:*:65533:65534::/run/sshd:/usr/sbin/nologin
    {{- end }}
    {{- range .Values.users }}
    {{ .name }}:*:{{ int .uid }}:{{ .gid | default .uid | int }}::{{ $.Values.sharedVolume.mountPath }}/{{ .name }}:/bin/bash
    {{- end }}
  group: |
    root:*:0:
    nogroup:*:65534:
    {{- range .Values.users }}
    {{- if not .gid }}
    {{ .name }}:*:{{ int .uid }}:
    {{- end }}
    {{- end }}
    {{- range .Values.groups }}
    {{ .name }}:*:{{ int .gid }}:{{ join "," .members }}
    {{- end }}
{{- end }}
