{{- range $name, $pool := include "muster.pools" . | fromYaml }}
{{- $options := deepCopy $pool.options }}
{{- if $.Values.metrics.enabled }}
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
---
# The controllers create a pod from this template for each node, and add the node's name and join token.
apiVersion: v1
kind: PodTemplate
metadata:
  {{- include "muster.metadata" (list $ $name "node") | nindent 2 }}
template:
  metadata:
    labels:
      {{- include "muster.labels" (list $ "node") | nindent 6 }}
    {{- /* Muster releases idle pods itself, so an autoscaler that consolidates machines would only interrupt jobs. */}}
    {{- $keep := dict "cluster-autoscaler.kubernetes.io/safe-to-evict" "false" "karpenter.sh/do-not-disrupt" "true" }}
    annotations:
      {{- merge (deepCopy $pool.annotations) $keep (include "muster.scrapeAnnotations" $ | fromYaml) | toYaml | nindent 6 }}
  spec:
    automountServiceAccountToken: false
    {{- if include "muster.hasTopology" $ }}
    serviceAccountName: {{ $.Release.Name }}-node
    {{- end }}
    # A token admits one key, so a pod that ends is replaced, not restarted. It has no liveness probe: that would kill its jobs.
    restartPolicy: Never
    terminationGracePeriodSeconds: {{ int $pool.gracePeriodSeconds }}
    {{- include "muster.podSettings" (list $ $pool) | nindent 4 }}
    # Jobs find each other by node name.
    subdomain: {{ $.Release.Name }}-node
    dnsConfig:
      searches: [{{ $.Release.Name }}-node.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}]
    {{- include "muster.createHomes" (list $ $pool) | trim | nindent 4 }}
    containers:
      - name: node
        {{- include "muster.image" (list $ $pool) | nindent 8 }}
        {{- include "muster.command" (list $ "node") | nindent 8 }}
        args:
          - --grace-period={{ int $pool.gracePeriodSeconds }}s
          {{- include "muster.options" (list "agent-option" $options) | trim | nindent 10 }}
          {{- if include "muster.hasTopology" $ }}
          - --kubernetes-node=$(MUSTER_MACHINE)
          - --service-account=/etc/muster-topology
          {{- range $.Values.topology.blockLabels }}
          - --block-label={{ . }}
          {{- end }}
          {{- range $.Values.topology.switchLabels }}
          - --switch-labels={{ join "," . }}
          {{- end }}
          {{- end }}
        env:
          {{- if include "muster.hasTopology" $ }}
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
          - {name: MUSTER_POD_VARIABLES, value: {{ include "muster.podVariables" . | quote }}}
          {{- toYaml . | nindent 10 }}
          {{- end }}
        {{- if $.Values.metrics.enabled }}
        ports:
          - {name: metrics, containerPort: 7811}
        {{- end }}
        {{- include "muster.readinessProbe" $ | nindent 8 }}
        resources:
          {{- toYaml (dict "requests" $limits "limits" $limits) | nindent 10 }}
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
          {{- include "muster.userMounts" (list $ $pool) | nindent 10 }}
          - {name: shm, mountPath: /dev/shm}
          {{- if include "muster.hasTopology" $ }}
          - {name: topology, mountPath: /etc/muster-topology, readOnly: true}
          {{- end }}
    volumes:
      {{- include "muster.userVolumes" (list $ $pool) | nindent 6 }}
      - {name: shm, emptyDir: {medium: Memory, sizeLimit: {{ $pool.shmSize | default $pool.memory }}}}
      {{- if include "muster.hasTopology" $ }}
      - name: topology
        projected:
          defaultMode: 256 # 0400, which keeps the token from jobs
          sources:
            - serviceAccountToken: {path: token}
            - configMap: {name: kube-root-ca.crt}
      {{- end }}
{{- end }}
