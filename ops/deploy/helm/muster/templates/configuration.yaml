{{- $pools := list }}
{{- range $name, $pool := include "muster.pools" . | fromYaml }}
{{- /* The agent keeps 256 MiB of the pod's limit. */}}
{{- $shape := dict "cpus" (int $pool.cpus) "memory" (printf "%dM" (sub (include "muster.mebibytes" $pool.memory) 256)) }}
{{- range $key, $value := dict "gpus" (int $pool.gpus) "gpu_type" $pool.gpuType "features" $pool.features "runs_containers" $pool.runsContainers }}
{{- if $value }}
{{- $_ := set $shape $key $value }}
{{- end }}
{{- end }}
{{- /* Nodes without a pod count as one block, so that a job with --segment gets pods. Each then reports its own. */}}
{{- if include "muster.hasTopology" $ }}
{{- $_ := set $shape "block" $name }}
{{- end }}
{{- $entry := dict "name" $name "shape" $shape "min_nodes" (int $pool.minNodes) "max_nodes" (int $pool.maxNodes) }}
{{- $_ := set $entry "idle_time" $pool.idleTime }}
{{- $_ := set $entry "boot_timeout" $pool.bootTimeout }}
{{- $_ := set $entry "kubernetes" (dict "pod_template" (printf "%s-%s" $.Release.Name $name)) }}
{{- $pools = append $pools $entry }}
{{- end }}

{{- $file := deepCopy .Values.configuration }}
{{- $_ := set $file "cluster_name" (include "muster.clusterName" .) }}
{{- $_ := set $file "node_pools" $pools }}
{{- if not $file.partitions }}
{{- $_ := set $file "partitions" (list (dict "name" "main" "nodes" "ALL" "default" true)) }}
{{- end }}
{{- range $file.partitions }}
{{- if and $.Values.jobImage (not (hasKey . "container_image")) }}
{{- $_ := set . "container_image" $.Values.jobImage }}
{{- end }}
{{- end }}
# The controllers apply this file whenever it changes, without a restart.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "muster.metadata" (list . "cluster" "controller") | nindent 2 }}
data:
  cluster.yaml: |
    {{- toYaml $file | nindent 4 }}
