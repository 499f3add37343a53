{{/*
Refuses values that contradict what is installed. Helm applies objects one by one, so a refusal by the API server or by Muster
would leave half of an upgrade. `helm template` and `helm rollback` cannot make these checks.
*/}}
{{- define "muster.checkInstalled" -}}
{{- $replicas := int .Values.controller.replicas }}
{{- $storage := .Values.controller.storage }}
{{- $controllers := printf "%s-controller" .Release.Name }}
{{- $claims := list }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $controllers }}
{{- if lt $replicas (int .spec.replicas) }}
{{- fail (printf "controller.replicas cannot fall from %d to %d while the others are members: run `muster cluster members remove` for each, then `kubectl scale statefulset %s --replicas %[2]d`, and delete their claims" (int .spec.replicas) $replicas $controllers) }}
{{- end }}
{{- $claim := first .spec.volumeClaimTemplates }}
{{- $claims = append $claims $claim }}
{{- $size := $claim.spec.resources.requests.storage }}
{{- if ne (include "muster.mebibytes" $size) (include "muster.mebibytes" $storage.size) }}
{{- fail (printf "controller.storage.size cannot change from %s in a StatefulSet: keep the value, and enlarge each claim with `kubectl edit pvc`" $size) }}
{{- end }}
{{- $class := $claim.spec.storageClassName | default "" }}
{{- if ne $class ($storage.className | default "") }}
{{- fail (printf "controller.storage.className cannot change from %q in a StatefulSet: keep the value" $class) }}
{{- end }}
{{- end }}

{{- /* A cluster has at most 5 controllers. */}}
{{- range $ordinal := until 5 }}
{{- with lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "state-%s-%d" $controllers $ordinal) }}
{{- if not .metadata.deletionTimestamp }}
{{- if ge $ordinal $replicas }}
{{- fail (printf "controller.replicas is %d, but the claim %s exists, and the cluster may need that controller for its quorum: use the earlier number, or delete the claim if the member has been removed" $replicas .metadata.name) }}
{{- end }}
{{- $claims = append $claims . }}
{{- end }}
{{- end }}
{{- end }}

{{- range $claims }}
{{- $name := dig "metadata" "annotations" "muster-hpc.github.io/cluster-name" "" . }}
{{- if and $name (ne $name (include "muster.clusterName" $)) }}
{{- fail (printf "clusterName cannot change from %q: keep that name, or uninstall and delete the controllers' claims and the Secret %s-founded to found another cluster" $name $.Release.Name) }}
{{- end }}
{{- end }}

{{- $shared := .Values.sharedVolume }}
{{- with and $shared.size (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "%s-shared" .Release.Name)) }}
{{- $size := .spec.resources.requests.storage }}
{{- if lt (include "muster.mebibytes" $shared.size | atoi) (include "muster.mebibytes" $size | atoi) }}
{{- fail (printf "sharedVolume.size cannot fall below the claim's %s" $size) }}
{{- end }}
{{- $class := .spec.storageClassName | default "" }}
{{- if and $shared.className (ne $shared.className $class) }}
{{- fail (printf "sharedVolume.className cannot change from %q: copy the files to a new claim, and set existingClaim" $class) }}
{{- end }}
{{- end }}
{{- end }}
