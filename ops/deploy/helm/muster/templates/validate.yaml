{{/* Refuses what values.schema.json cannot express, or cannot explain. Helm renders this file first, as the last by name. */}}

{{- if not .Values.image }}
{{- fail "image is required: run `make image`, push bin/muster-image.tar to a registry, and set image to its name" }}
{{- end }}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" .Release.Name) }}
{{- fail "the release's name becomes part of host names: use at most 40 lower-case letters, digits and hyphens, and begin with a letter" }}
{{- end }}

{{- $replicas := int .Values.controller.replicas }}
{{- if not (has $replicas (list 1 3 5)) }}
{{- fail (printf "controller.replicas is %d; use 1, 3 or 5: an even number tolerates no more failures than the odd number below it" $replicas) }}
{{- end }}
{{- include "muster.checkSize" (list "controller.storage.size" .Values.controller.storage.size) }}
{{- if ne (toString .Values.sharedVolume.size) "" }}
{{- include "muster.checkSize" (list "sharedVolume.size" .Values.sharedVolume.size) }}
{{- end }}
{{- include "muster.checkInstalled" . }}

{{- range include "muster.tlsNames" . | splitList "," }}
{{- $isName := regexMatch "^([*][.])?[A-Za-z0-9_-]+([.][A-Za-z0-9_-]+)*$" . }}
{{- $isIPv6 := regexMatch "^([0-9A-Fa-f]{0,4}:){2,7}[0-9A-Fa-f]{0,4}$" . }}
{{- if not (or $isName $isIPv6) }}
{{- fail (printf "api.tlsNames or the host of console.url: %q is neither a DNS name nor an IP address; give it without a scheme or port" .) }}
{{- end }}
{{- end }}

{{- range $name, $pool := include "muster.pools" . | fromYaml }}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,18}[a-z0-9])?$" $name) }}
{{- fail (printf "pool %q: its name becomes part of host names: use at most 20 lower-case letters, digits and inner hyphens, and begin with a letter" $name) }}
{{- end }}
{{- range list "maxNodes" "cpus" "memory" }}
{{- if not (hasKey $pool .) }}
{{- fail (printf "pools.%s.%s is required" $name .) }}
{{- end }}
{{- end }}
{{- if gt (int $pool.minNodes) (int $pool.maxNodes) }}
{{- fail (printf "pools.%s.minNodes is above maxNodes" $name) }}
{{- end }}
{{- include "muster.checkSize" (list (printf "pools.%s.memory" $name) $pool.memory) }}
{{- with $pool.shmSize }}
{{- include "muster.checkSize" (list (printf "pools.%s.shmSize" $name) .) }}
{{- end }}
{{- if lt (include "muster.mebibytes" $pool.memory | atoi) 512 }}
{{- fail (printf "pools.%s.memory must be at least 512Mi: the agent keeps 256Mi" $name) }}
{{- end }}
{{- if regexMatch "[A-Z[:space:]]" ($pool.gpuType | default "") }}
{{- fail (printf "pools.%s.gpuType is %q, which no agent reports: a type is the chip's name in lower case; for an NVIDIA H100, write h100" $name $pool.gpuType) }}
{{- end }}
{{- if and $pool.gpuType (not $pool.gpus) }}
{{- fail (printf "pools.%s has a gpuType but no gpus" $name) }}
{{- end }}
{{- if pick $pool.extraResources "cpu" "memory" $pool.gpuResource }}
{{- fail (printf "pools.%s.extraResources would contradict the node shape: use cpus, memory and gpus" $name) }}
{{- end }}
{{- if pick $pool.options "features" "cpus" "memory" "gpus" }}
{{- fail (printf "pools.%s.options would contradict the node shape: use the pool's own cpus, memory, gpus and features" $name) }}
{{- end }}
{{- if and $.Values.jobImage (not $pool.runsContainers) }}
{{- fail (printf "jobImage needs pools.%s.runsContainers, which makes its pods privileged; or build an image with BASE and set pools.%[1]s.image" $name) }}
{{- end }}
{{- end }}

{{- $taken := dict "name root" true "name nobody" true "uid 65534" true }}
{{- if include "muster.hasSSH" . }}
{{- $taken = merge $taken (dict "name sshd" true "uid 65533" true) }}
{{- if and .Values.existingSecret (not .Values.login.ssh.hostKeySecret) }}
{{- fail "with existingSecret, set login.ssh.hostKeySecret too: kubectl create secret generic NAME --from-file=host-key=FILE, with a key from ssh-keygen" }}
{{- end }}
{{- end }}
{{- range .Values.users }}
{{- range list (printf "name %s" .name) (printf "uid %d" (int .uid)) }}
{{- if hasKey $taken . }}
{{- fail (printf "users: the %s is already taken" .) }}
{{- end }}
{{- $_ := set $taken . true }}
{{- end }}
{{- end }}
{{- $groups := list (dict "name" "root" "gid" 0 "owner" "the group root") (dict "name" "nogroup" "gid" 65534 "owner" "the group nogroup") }}
{{- range .Values.users }}
{{- if not .gid }}
{{- $groups = append $groups (dict "name" .name "gid" .uid "owner" (printf "the own group of user %s, who has no gid" .name)) }}
{{- end }}
{{- end }}
{{- $owners := dict }}
{{- range $group := concat $groups (.Values.groups | default list) }}
{{- range list (printf "name %s" .name) (printf "gid %d" (int .gid)) }}
{{- if hasKey $owners . }}
{{- fail (printf "group %s: the %s is already taken by %s" $group.name . (get $owners .)) }}
{{- end }}
{{- $_ := set $owners . ($group.owner | default (printf "the group %s" $group.name)) }}
{{- end }}
{{- end }}
{{- if and .Values.groups (not .Values.users) }}
{{- fail "groups needs users: without them, pods use the image's own /etc/passwd and /etc/group" }}
{{- end }}

{{- $volumeChoices := pick .Values.sharedVolume "existingClaim" "size" "ephemeral" | values | compact | len }}
{{- if gt $volumeChoices 1 }}
{{- fail "sharedVolume has more than one of existingClaim, size and ephemeral; give one" }}
{{- end }}
{{- if eq $volumeChoices 0 }}
{{- fail "sharedVolume is required, because idle compute pods are deleted with their files: set sharedVolume.size or sharedVolume.existingClaim; or sharedVolume.ephemeral=true, if jobs keep their output and checkpoints elsewhere" }}
{{- end }}
{{- if pick .Values.configuration "cluster_name" "node_pools" }}
{{- fail "configuration must not have cluster_name or node_pools: use the values clusterName and pools" }}
{{- end }}
{{- if and (hasKey .Values.configuration "partitions") (not (kindIs "slice" .Values.configuration.partitions)) }}
{{- fail "configuration.partitions must be a list of entries with a name" }}
{{- end }}
{{- if and .Values.metrics.podMonitor.enabled (not .Values.metrics.enabled) }}
{{- fail "metrics.podMonitor.enabled needs metrics.enabled" }}
{{- end }}
