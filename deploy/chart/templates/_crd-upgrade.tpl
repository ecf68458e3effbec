{{- /*
Renders a hook that upgrades those of Holdfast's CRDs that kubectl has installed, as the chart of 0.1.0 required.
Helm refuses to manage an object that it did not create. Nothing is rendered unless such a CRD is outdated.
Arguments: `root` (the chart context), and `pod` (the Pod spec of the certificate Job).
*/ -}}
{{- define "holdfast.crdUpgrade" }}
{{- $names := list }}
{{- $isOutdated := false }}
{{- range $crd := include "holdfast.crdObjects" .root | fromJsonArray }}
  {{- if eq $crd.kind "CustomResourceDefinition" }}
    {{- $names = append $names $crd.metadata.name }}
    {{- with lookup $crd.apiVersion $crd.kind "" $crd.metadata.name }}
      {{- $label := dig "metadata" "labels" "holdfast.dev/crds" "" $crd }}
      {{- $isOurs := has $label (list "" (dig "metadata" "labels" "holdfast.dev/crds" "" .)) }}
      {{- $release := dig "metadata" "annotations" "meta.helm.sh/release-name" "" . }}
      {{- if and $isOurs (not $release) (ne (toJson .spec.versions) (toJson $crd.spec.versions)) }}
        {{- $isOutdated = true }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if $isOutdated }}
  {{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- $metadata := dict "name" "holdfast-crds" "annotations" $hook }}
  {{- $pod := set (omit (deepCopy .pod) "affinity") "serviceAccountName" "holdfast-crds" }}
  {{- $args := list "crds" "--upgrade" }}
  {{- if ne .root.Values.mode "standalone" }}{{ $args = append $args "holdfast.dev" }}{{ end }}
  {{- $_ := mergeOverwrite (first $pod.containers) (dict "name" "crds" "args" $args) }}
  {{- /* A failed Pod then stays, with its log. */ -}}
  {{- $_ := set $pod "restartPolicy" "Never" }}
- apiVersion: v1
  kind: ServiceAccount
  metadata: {{ toJson $metadata }}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRole
  metadata: {{ toJson $metadata }}
  rules:
    - apiGroups: [apiextensions.k8s.io]
      resources: [customresourcedefinitions]
      resourceNames: {{ toJson $names }}
      verbs: [get, patch]
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata: {{ toJson $metadata }}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: holdfast-crds}
  subjects: [{kind: ServiceAccount, name: holdfast-crds}]
- apiVersion: batch/v1
  kind: Job
  metadata: {{ merge (dict "annotations" (dict "helm.sh/hook-weight" "1")) $metadata | toJson }}
  spec:
    backoffLimit: 3
    template:
      metadata:
        labels:
          app.kubernetes.io/name: holdfast-crds
      spec: {{ toJson $pod }}
{{- end }}
{{- end }}

{{- /* The objects of deploy/crds that this release's mode and `crds.install` ask for, as a JSON array. */ -}}
{{- define "holdfast.crdObjects" }}
{{- $paths := list "holdfast.dev/reservations.yaml" "holdfast.dev/reader.yaml" }}
{{- if eq .Values.mode "standalone" }}{{ $paths = append $paths "crd.antrea.io.yaml" }}{{ end }}
{{- if not (dig "crds" "install" true .Values.AsMap) }}{{ $paths = list }}{{ end }}
{{- $objects := list }}
{{- range $path := $paths }}
  {{- range splitList "\n---\n" ($.Files.Get (print "files/crds/" $path)) }}
    {{- $object := fromYaml . }}
    {{- if $object.kind }}{{ $objects = append $objects $object }}{{ end }}
  {{- end }}
{{- end }}
{{- toJson $objects }}
{{- end }}
