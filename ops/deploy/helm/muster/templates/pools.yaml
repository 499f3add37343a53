{{/* (list $ POOL) */}}
{{- define "muster.nodePod" -}}
{{- $root := first . }}
{{- $pool := last . }}
{{- $options := deepCopy $pool.options }}
{{- if $root.Values.metrics.enabled }}
{{- $_ := set $options "metrics-listen" ":7811" }}
{{- end }}
{{- with $pool.features }}
{{- $_ := set $options "features" (join "," .) }}
{{- end }}
{{- if not $pool.runsContainers }}
{{- $_ := set $options "container-runtime" "none" }}
{{- end }}
{{- $limits := merge (dict "cpu" (int $pool.cpus | toString) "memory" $pool.memory) $pool.extraResources }}
{{- if $pool.gpus }}
{{- $_ := set $limits $pool.gpuResource (int $pool.gpus | toString) }}
{{- end }}
metadata:
  labels:
    {{- include "muster.labels" (list $root "node") | nindent 4 }}
  {{- /* Muster releases idle pods itself, so an autoscaler that consolidates machines would only interrupt jobs. */}}
  {{- $keep := dict "cluster-autoscaler.kubernetes.io/safe-to-evict" "false" "karpenter.sh/do-not-disrupt" "true" }}
  annotations:
    {{- merge (deepCopy $pool.annotations) $keep (include "muster.scrapeAnnotations" $root | fromYaml) | toYaml | nindent 4 }}
spec:
  automountServiceAccountToken: false
  {{- if include "muster.hasTopology" $root }}
  serviceAccountName: {{ $root.Release.Name }}-node
  {{- end }}
  # A token admits one key, so a pod that ends is replaced, not restarted. It has no liveness probe: that would kill its jobs.
  restartPolicy: Never
  terminationGracePeriodSeconds: {{ int $pool.gracePeriodSeconds }}
  {{- include "muster.podSettings" (list $root $pool) | nindent 2 }}
  # Jobs find each other by node name.
  subdomain: {{ $root.Release.Name }}-node
  dnsConfig:
    searches: [{{ $root.Release.Name }}-node.{{ $root.Release.Namespace }}.svc.{{ $root.Values.clusterDomain }}]
  {{- include "muster.createHomes" (list $root $pool) | trim | nindent 2 }}
  containers:
    - name: node
      {{- include "muster.image" (list $root $pool) | nindent 6 }}
      {{- include "muster.command" (list $root "node") | nindent 6 }}
      args:
        - --grace-period={{ int $pool.gracePeriodSeconds }}s
        {{- include "muster.options" (list "agent-option" $options) | trim | nindent 8 }}
        {{- if include "muster.hasTopology" $root }}
        - --kubernetes-node=$(MUSTER_MACHINE)
        - --service-account=/etc/muster-topology
        {{- range $root.Values.topology.blockLabels }}
        - --block-label={{ . }}
        {{- end }}
        {{- range $root.Values.topology.switchLabels }}
        - --switch-labels={{ join "," . }}
        {{- end }}
        {{- end }}
      env:
        {{- if include "muster.hasTopology" $root }}
        - {name: MUSTER_MACHINE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        {{- end }}
        - name: MUSTER_CPU_LIMIT
          valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1m}}
        - name: MUSTER_MEMORY_LIMIT
          valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}
        {{- if not $pool.gpus }}
        # CUDA images set this to "all", with which NVIDIA's runtime gives a pod every GPU of its machine.
        - {name: NVIDIA_VISIBLE_DEVICES, value: void}
        {{- end }}
        {{- if and $pool.gpus $pool.runsContainers (hasPrefix "nvidia.com/" $pool.gpuResource) }}
        - {name: MUSTER_GENERATE_CDI, value: "1"}
        {{- end }}
        {{- with $pool.env }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- if $root.Values.metrics.enabled }}
      ports:
        - {name: metrics, containerPort: 7811}
      {{- end }}
      {{- include "muster.readinessProbe" $root | nindent 6 }}
      resources:
        {{- toYaml (dict "requests" $limits "limits" $limits) | nindent 8 }}
        {{- with $pool.resourceClaims }}
        claims:
          {{- range . }}
          - name: {{ quote .name }}
          {{- end }}
        {{- end }}
      # The agent is root, with the runtime's default capabilities, to start jobs as their users.
      securityContext:
        {{- if $pool.runsContainers }}
        privileged: true
        {{- else }}
        allowPrivilegeEscalation: false
        {{- with $pool.capabilities }}
        capabilities: {add: {{ toJson . }}}
        {{- end }}
        {{- end }}
      volumeMounts:
        {{- include "muster.userMounts" (list $root $pool) | nindent 8 }}
        - {name: shm, mountPath: /dev/shm}
        {{- if include "muster.hasTopology" $root }}
        - {name: topology, mountPath: /etc/muster-topology, readOnly: true}
        {{- end }}
  volumes:
    {{- include "muster.userVolumes" (list $root $pool) | nindent 4 }}
    - {name: shm, emptyDir: {medium: Memory, sizeLimit: {{ $pool.shmSize | default $pool.memory }}}}
    {{- if include "muster.hasTopology" $root }}
    - name: topology
      projected:
        defaultMode: 256 # 0400, which keeps the token from jobs
        sources:
          - serviceAccountToken: {path: token}
          - configMap: {name: kube-root-ca.crt}
    {{- end }}
{{- end }}

{{- range $name, $pool := include "muster.pools" . | fromYaml }}
{{- $path := printf "pools.%s.podTemplate" $name }}
{{- $pod := include "muster.nodePod" (list $ $pool) | fromYaml }}
{{- $unmerged := deepCopy $pod }}
{{- include "muster.mergePodTemplate" (list $pod $pool.podTemplate $path) }}
{{- $container := first $pod.spec.containers }}

{{- /* The scheduler plans with the pool's values, and the agent times its notice by them. */}}
{{- range $resource := list "cpu" "memory" $pool.gpuResource }}
{{- $planned := dig "resources" "limits" $resource "" (first $unmerged.spec.containers) }}
{{- if ne (dig "resources" "limits" $resource "" $container | toString) (toString $planned) }}
{{- fail (printf "%s would contradict the node shape with its limit of %s: use the pool's own cpus, memory and gpus" $path $resource) }}
{{- end }}
{{- end }}
{{- if ne (int $pod.spec.terminationGracePeriodSeconds) (int $pool.gracePeriodSeconds) }}
{{- fail (printf "%s must not change terminationGracePeriodSeconds: use the pool's gracePeriodSeconds" $path) }}
{{- end }}

{{- /* Jobs get the variables of env and podTemplate alike. The agent leaves out its own. */}}
{{- $listed := dict "name" "MUSTER_POD_VARIABLES" "value" (include "muster.podVariables" $container.env) }}
{{- $_ := set $container "env" (append ($container.env | default list) $listed) }}
---
# The controllers create a pod from this template for each node, and add the node's name and join token.
apiVersion: v1
kind: PodTemplate
metadata:
  {{- include "muster.metadata" (list $ $name "node") | nindent 2 }}
template:
  {{- toYaml $pod | nindent 2 }}
{{- end }}
