{{- /*
The CRDs are templates, because Helm 4 applies the directory crds/ over existing CRDs, and no Helm version upgrades them.
An object is part of the release only if it does not exist yet, or if this release has created it.
*/ -}}
{{- $release := printf "%s/%s" .Release.Namespace .Release.Name }}
{{- $names := list }}
{{- range $object := include "holdfast.crdObjects" . | fromJsonArray }}
  {{- $live := lookup $object.apiVersion $object.kind "" $object.metadata.name }}
  {{- $annotations := dig "metadata" "annotations" (dict) $live }}
  {{- $owner := printf "%s/%s" (get $annotations "meta.helm.sh/release-namespace") (get $annotations "meta.helm.sh/release-name") }}
  {{- /* Antrea's CRD may have been applied over ours. That leaves Helm's annotations, but not our labels. */ -}}
  {{- $isOurs := eq $owner $release }}
  {{- range $name, $value := $object.metadata.labels }}
    {{- $isOurs = and $isOurs (eq $value (dig "metadata" "labels" $name "" $live)) }}
  {{- end }}
  {{- if or (not $live) $isOurs }}
    {{- /* Argo CD ignores Helm's annotation when it prunes. */ -}}
    {{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false" }}
    {{- $_ := set $object.metadata "annotations" (merge $keep (default (dict) $object.metadata.annotations)) }}
    {{- if eq $object.kind "CustomResourceDefinition" }}{{ $names = append $names $object.metadata.name }}{{ end }}
---
{{ toYaml $object }}
  {{- end }}
{{- end }}

{{- /*
An upgrade deletes objects that have left the release, unless the live object has helm.sh/resource-policy=keep.
A CRD that was replaced lacks that annotation, and deleting it would delete all its custom resources.
The ConfigMap lists the CRDs of the previous revision.
*/ -}}
{{- range dig "data" "names" "" (lookup "v1" "ConfigMap" .Release.Namespace "holdfast-crds") | splitList " " | compact }}
  {{- $live := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" . }}
  {{- if and $live (not (has . $names)) (ne "keep" (dig "metadata" "annotations" "helm.sh/resource-policy" "" $live)) }}
    {{- fail (printf "this upgrade would delete the CRD %s with all its objects, because it was replaced since this release created it. To keep it, run: kubectl annotate crd %s helm.sh/resource-policy=keep" . .) }}
  {{- end }}
{{- end }}
{{- if $names }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-crds
  namespace: {{ .Release.Namespace | quote }}
  labels:
    app.kubernetes.io/name: holdfast
data:
  names: {{ join " " $names | quote }}
{{- end }}
