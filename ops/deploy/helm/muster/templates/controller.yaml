{{- define "muster.controllerPod" -}}
{{- $values := .Values.controller }}
{{- $options := deepCopy $values.options }}
{{- if .Values.metrics.enabled }}
{{- $_ := set $options "metrics-listen" ":7811" }}
{{- end }}
{{- with .Values.console.url }}
{{- $_ := set $options "console-url" . }}
{{- end }}
{{- if .Values.console.tlsSecret }}
{{- $_ := set $options "console-tls-cert" "/etc/muster-console/tls.crt" }}
{{- $_ := set $options "console-tls-key" "/etc/muster-console/tls.key" }}
{{- end }}
{{- $labels := include "muster.labels" (list . "controller") }}
metadata:
  labels:
    {{- $labels | nindent 4 }}
  annotations:
    # A running pod never sees a change of a subPath mount.
    checksum/users: {{ include (print .Template.BasePath "/users.yaml") . | sha256sum | quote }}
    {{- with merge (deepCopy $values.annotations) (include "muster.scrapeAnnotations" . | fromYaml) }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  serviceAccountName: {{ .Release.Name }}-controller
  {{- include "muster.podSettings" (list . $values) | nindent 2 }}
  affinity:
    podAntiAffinity:
      {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (fromYaml $labels)) }}
      {{- if eq $values.antiAffinity "required" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        {{- list $term | toYaml | nindent 8 }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        {{- list (dict "weight" 100 "podAffinityTerm" $term) | toYaml | nindent 8 }}
      {{- end }}
  containers:
    - name: controller
      {{- include "muster.image" (list . $values) | nindent 6 }}
      command: [muster, host, run, controller]
      args:
        - --controllers={{ include "muster.controllers" . }}
        - --secrets=/etc/muster-secrets
        - --cluster-file=/etc/muster-cluster/cluster.yaml
        {{- if $values.maintenance }}
        - --maintenance
        {{- end }}
        {{- include "muster.options" (list "controller-option" $options) | trim | nindent 8 }}
      env:
        - {name: MUSTER_TLS_NAMES, value: {{ include "muster.tlsNames" . | quote }}}
        - {name: MUSTER_HELM_RELEASE, value: {{ .Release.Name | quote }}}
        {{- with $values.env }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: api, containerPort: 7800}
        - {name: raft, containerPort: 7801}
        - {name: console, containerPort: 7843}
        {{- if .Values.metrics.enabled }}
        - {name: metrics, containerPort: 7811}
        {{- end }}
      {{- include "muster.readinessProbe" . | nindent 6 }}
      {{- include "muster.livenessProbe" . | nindent 6 }}
      resources:
        {{- toYaml $values.resources | nindent 8 }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
        seccompProfile: {type: RuntimeDefault}
      volumeMounts:
        {{- include "muster.mounts" . | nindent 8 }}
        - {name: tmp, mountPath: /tmp}
        {{- if $values.maintenance }}
        - {name: log, mountPath: /var/log/muster}
        {{- end }}
        - {name: secrets, mountPath: /etc/muster-secrets, readOnly: true}
        - {name: cluster, mountPath: /etc/muster-cluster, readOnly: true}
        {{- if .Values.console.tlsSecret }}
        - {name: console, mountPath: /etc/muster-console, readOnly: true}
        {{- end }}
        {{- with $values.volumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    {{- include "muster.volumes" . | nindent 4 }}
    - {name: tmp, emptyDir: {}}
    {{- if $values.maintenance }}
    - {name: log, emptyDir: {}}
    {{- end }}
    - {name: secrets, secret: {secretName: {{ include "muster.secretName" . | quote }}, defaultMode: 256}} # 0400
    - {name: cluster, configMap: {name: {{ .Release.Name }}-cluster}}
    {{- with .Values.console.tlsSecret }}
    - {name: console, secret: {secretName: {{ quote . }}, defaultMode: 256}}
    {{- end }}
    {{- with $values.volumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{- $values := .Values.controller }}
{{- $labels := include "muster.labels" (list . "controller") }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "muster.metadata" (list . "controller" "controller") | nindent 2 }}
spec:
  replicas: {{ int $values.replicas }}
  serviceName: {{ .Release.Name }}-controller
  # No controller is ready without a quorum, so all must start together. An update still replaces one at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
  template:
    {{- $pod := include "muster.controllerPod" . | fromYaml }}
    {{- include "muster.statefulPod" (list $pod $values.podTemplate "controller.podTemplate") | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: state
        annotations:
          # The claims outlast an uninstall, and tell a later install which cluster they hold.
          muster-hpc.github.io/cluster-name: {{ include "muster.clusterName" . | quote }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $values.storage.size }}
{{- if gt (int $values.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "muster.metadata" (list . "controller" "controller") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
{{- end }}
