{{- if include "muster.hasSSH" . }}
{{- $values := .Values.login.ssh }}
{{- $metadata := include "muster.metadata" (list . "ssh" "login") }}
apiVersion: v1
kind: Service
metadata:
  {{- $metadata | nindent 2 }}
  annotations: {{ $values.serviceAnnotations | default dict | toJson }}
spec:
  type: {{ $values.serviceType | default "ClusterIP" }}
  selector:
    {{- include "muster.labels" (list . "login") | nindent 4 }}
  ports:
    - {name: ssh, port: 22}
---
# A changed key reaches a running pod. A command reads them, because sshd refuses files in a directory with a volume's mode.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- $metadata | nindent 2 }}
data:
  sshd_config: |
    # The first value of an option counts.
    {{- $values.config | default "" | nindent 4 }}
    HostKey /etc/muster-ssh-key/host-key
    AuthorizedKeysCommand /bin/sh -c 'cat "/etc/muster-ssh/keys-$0" || /usr/bin/sss_ssh_authorizedkeys "$0" || true' %u
    AuthorizedKeysCommandUser nobody
    PermitRootLogin no
    PasswordAuthentication no
    KbdInteractiveAuthentication no
    ClientAliveInterval 60
    Subsystem sftp internal-sftp
  {{- range .Values.users }}
  keys-{{ .name }}: {{ printf "%s\n" (join "\n" .sshKeys) | quote }}
  {{- end }}
{{- if not $values.hostKeySecret }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace (printf "%s-ssh" .Release.Name) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- $metadata | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
immutable: true
data:
  # ECDSA, because OpenSSH 9.2 cannot read Helm's form of an Ed25519 key.
  host-key: {{ dig "data" "host-key" (genPrivateKey "ecdsa" | b64enc) $installed | quote }}
{{- end }}
{{- end }}
