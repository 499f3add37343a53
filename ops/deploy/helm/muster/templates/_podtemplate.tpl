{{/* The value podTemplate, which is merged into each kind of pod as a strategic merge patch would be. */}}

{{/* (list POD PATCH PATH): changes POD, a pod's template. PATH names the patch in messages. */}}
{{- define "muster.mergePodTemplate" -}}
{{- $pod := first . }}
{{- $path := last . }}
{{- with $pod.Error }}
{{- fail (printf "the values make the template of %s invalid: %s" $path .) }}
{{- end }}
{{- $labels := deepCopy $pod.metadata.labels }}
{{- $main := (first $pod.spec.containers).name }}
{{- include "muster.mergeMap" (list $pod (index . 1 | default dict | deepCopy) $path) }}

{{- range $key, $value := $labels }}
{{- if ne (dig "metadata" "labels" $key "" $pod) $value }}
{{- fail (printf "%s must not change the label %s, by which Services find the pods" $path $key) }}
{{- end }}
{{- end }}
{{- $containers := ($pod.spec).containers | default (list dict) }}
{{- if ne (get (first $containers) "name") $main }}
{{- fail (printf "%s must keep the container %s" $path $main) }}
{{- end }}
{{- range concat $containers ($pod.spec.initContainers | default list) }}
{{- if not .image }}
{{- fail (printf "%s: the container %s has no image; to change Muster's own container, name it %s" $path .name $main) }}
{{- end }}
{{- end }}
{{- /* Otherwise such a pod asks the machine's DNS server, which does not know the controllers. */}}
{{- if and $pod.spec.hostNetwork (not $pod.spec.dnsPolicy) }}
{{- $_ := set $pod.spec "dnsPolicy" "ClusterFirstWithHostNet" }}
{{- end }}
{{- end }}

{{/* (list MAP PATCH PATH): changes MAP. null removes a key, and a list that has no merge key is replaced. */}}
{{- define "muster.mergeMap" -}}
{{- $map := first . }}
{{- $mergeKeys := dict "volumeMounts" "mountPath" "volumeDevices" "devicePath" "ports" "containerPort" "hostAliases" "ip" }}
{{- range list "containers" "initContainers" "env" "volumes" "imagePullSecrets" "resourceClaims" "claims" }}
{{- $_ := set $mergeKeys . "name" }}
{{- end }}
{{- /* In these maps a key such as env is the user's own, and has a text for its value. */}}
{{- $holdsFreeKeys := regexMatch "(labels|Labels|annotations|Selector|Attributes|options)$" (last .) }}
{{- range $key, $value := index . 1 }}
{{- $path := printf "%s.%s" (last $) $key }}
{{- $old := get $map $key }}
{{- if hasPrefix "$" $key }}
{{- fail (printf "%s is not supported: remove a key with null, and an entry of a list with `$patch: delete`" $path) }}
{{- else if kindIs "invalid" $value }}
{{- $_ := unset $map $key }}
{{- else if and (hasKey $mergeKeys $key) (not (kindIs "slice" $value)) (not $holdsFreeKeys) }}
{{- fail (printf "%s must be a list: begin each entry with a dash" $path) }}
{{- else if kindIs "map" $value }}
{{- $merged := ternary $old dict (kindIs "map" $old) }}
{{- include "muster.mergeMap" (list $merged $value $path) }}
{{- $_ := set $map $key $merged }}
{{- else if and (kindIs "slice" $value) (hasKey $mergeKeys $key) }}
{{- include "muster.mergeList" (list $map $key (get $mergeKeys $key) $value $path) }}
{{- else }}
{{- $_ := set $map $key $value }}
{{- end }}
{{- end }}
{{- end }}

{{/*
(list MAP KEY MERGE-KEY PATCHES PATH): changes the list at KEY. New entries come last, so Muster's container stays the first,
and a new variable can refer to the others.
*/}}
{{- define "muster.mergeList" -}}
{{- $key := index . 1 }}
{{- $mergeKey := index . 2 }}
{{- $path := last . }}
{{- $entries := get (first .) $key | default list }}
{{- range $patch := index . 3 }}
{{- if not (and (kindIs "map" $patch) (hasKey $patch $mergeKey)) }}
{{- fail (printf "each entry of %s needs the key %s" $path $mergeKey) }}
{{- end }}
{{- $id := get $patch $mergeKey | toString }}
{{- $matches := list }}
{{- range $entries }}
{{- if eq (get . $mergeKey | toString) $id }}
{{- $matches = append $matches . }}
{{- end }}
{{- end }}

{{- if eq (get $patch "$patch") "delete" }}
{{- range $matches }}
{{- $entries = without $entries . }}
{{- end }}
{{- else }}
{{- if not $matches }}
{{- $matches = list dict }}
{{- $entries = concat $entries $matches }}
{{- end }}
{{- range $entry := $matches }}
{{- /* A volume has one source, a variable one value, and a mount of another volume has no use for the old subPath. */}}
{{- if has $key (list "volumes" "env" "volumeMounts") }}
{{- range keys $entry }}
{{- if not (hasKey $patch .) }}
{{- $_ := unset $entry . }}
{{- end }}
{{- end }}
{{- end }}
{{- include "muster.mergeMap" (list $entry $patch (printf "%s[%s]" $path $id)) }}
{{- end }}
{{- end }}
{{- end }}
{{- $_ := set (first .) $key $entries }}
{{- end }}

{{/* (list POD PATCH PATH): the merged template of a StatefulSet's pods, as YAML. */}}
{{- define "muster.statefulPod" -}}
{{- include "muster.mergePodTemplate" . }}
{{- if (first .).spec.hostNetwork }}
{{- fail (printf "%s cannot have hostNetwork: the pod would get its machine's name, and its keys follow from its own" (last .)) }}
{{- end }}
{{- toYaml (first .) }}
{{- end }}
