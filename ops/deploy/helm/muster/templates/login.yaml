{{- define "muster.loginPod" -}}
{{- $values := .Values.login }}
metadata:
  labels:
    {{- include "muster.labels" (list . "login") | nindent 4 }}
  annotations:
    checksum/users: {{ include (print .Template.BasePath "/users.yaml") . | sha256sum | quote }}
    {{- if include "muster.hasSSH" . }}
    checksum/sshd: {{ $values.ssh.config | default "" | sha256sum | quote }}
    {{- end }}
    {{- merge (deepCopy $values.annotations) (dict "kubectl.kubernetes.io/default-container" "login") | toYaml | nindent 4 }}
spec:
  automountServiceAccountToken: false
  {{- include "muster.podSettings" (list . $values) | nindent 2 }}
  dnsConfig:
    searches: [{{ .Release.Name }}-node.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}]
  {{- include "muster.createHomes" (list . $values) | trim | nindent 2 }}
  containers:
    - name: login
      {{- include "muster.image" (list . $values) | nindent 6 }}
      {{- include "muster.command" (list . "login") | nindent 6 }}
      args:
        - --controllers={{ include "muster.controllers" . }}
        - --secrets=/etc/muster-secrets
      {{- with $values.env }}
      env:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- include "muster.readinessProbe" . | nindent 6 }}
      {{- include "muster.livenessProbe" . | nindent 6 }}
      resources:
        {{- toYaml $values.resources | nindent 8 }}
      securityContext:
        allowPrivilegeEscalation: false
        {{- if include "muster.hasSSH" . }}
        capabilities: {add: [AUDIT_WRITE, SYS_CHROOT]} # CRI-O leaves them out.
        {{- end }}
      volumeMounts:
        {{- include "muster.userMounts" (list . $values) | nindent 8 }}
        - {name: secrets, mountPath: /etc/muster-secrets, readOnly: true}
        {{- if include "muster.hasSSH" . }}
        - {name: ssh, mountPath: /etc/muster-ssh, readOnly: true}
        - {name: ssh-key, mountPath: /etc/muster-ssh-key, readOnly: true}
        {{- end }}
  volumes:
    {{- include "muster.userVolumes" (list . $values) | nindent 4 }}
    {{- if include "muster.hasSSH" . }}
    - {name: ssh, configMap: {name: {{ .Release.Name }}-ssh}}
    - {name: ssh-key, secret: {secretName: {{ $values.ssh.hostKeySecret | default (printf "%s-ssh" .Release.Name) | quote }}, defaultMode: 256}}
    {{- end }}
    - name: secrets
      secret:
        secretName: {{ include "muster.secretName" . | quote }}
        defaultMode: 256 # 0400
        # The CA's key and the controllers' seed stay out of pods in which users work.
        items:
          - {key: ca.crt, path: ca.crt}
          - {key: login-seed, path: login-seed}
{{- end }}

{{- $values := .Values.login }}
# A StatefulSet, because a login host's key follows from its name.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "muster.metadata" (list . "login" "login") | nindent 2 }}
spec:
  replicas: {{ int $values.replicas }}
  serviceName: {{ .Release.Name }}-login
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "muster.labels" (list . "login") | nindent 6 }}
  template:
    {{- $pod := include "muster.loginPod" . | fromYaml }}
    {{- include "muster.statefulPod" (list $pod $values.podTemplate "login.podTemplate") | nindent 4 }}
