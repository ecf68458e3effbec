{{- /*
Renders the agents' objects and the Service of each replica, as a JSON array. Arguments: `root` (the chart context), and `hostNetwork`.

Helm deletes objects without waiting for the Pods that use them, so some must outlive the release:
- Stopping agents need their ServiceAccount and Role to learn that their DaemonSet is gone.
- Replicas in the host network need the Services until the last one has left it.
These are in every revision, because `helm rollback` fails on an object that exists but is not in the current revision.
*/ -}}
{{- define "holdfast.agentObjects" }}
{{- $root := .root }}
{{- $values := $root.Values }}
{{- $objects := list }}
{{- $lasting := list }}

{{- if eq $values.mode "standalone" }}
  {{- range splitList "\n---\n" ($root.Files.Get "files/agent/daemonset.yaml") }}
    {{- $object := fromYaml . }}
    {{- if has $object.kind (list "ServiceAccount" "Role" "RoleBinding") }}
      {{- $lasting = append $lasting $object }}
    {{- else if $values.agent.enabled }}
      {{- $objects = append $objects $object }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $service := first (splitList "\n---\n" ($root.Files.Get "files/agent/replica-services.yaml")) }}
{{- range $i := until (int $values.replicas) }}
  {{- $lasting = append $lasting (fromYaml (replace "-0\n" (printf "-%d\n" $i) $service)) }}
{{- end }}

{{- range $object := $lasting }}
  {{- /* Helm refuses the object of another owner. One that a release of another name has left is as good as ours. */ -}}
  {{- $live := lookup $object.apiVersion $object.kind $root.Release.Namespace $object.metadata.name }}
  {{- $isForeign := and $live (ne $root.Release.Name (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $live)) }}
  {{- $isEquivalent := eq "holdfast" (dig "metadata" "labels" "app.kubernetes.io/name" "" $live) }}
  {{- $isNeeded := or $values.agent.enabled $.hostNetwork }}
  {{- if or (not $isForeign) (and $isNeeded (not $isEquivalent)) }}
    {{- $_ := set $object.metadata "annotations" (merge (dict "helm.sh/resource-policy" "keep") (default (dict) $object.metadata.annotations)) }}
    {{- $objects = append $objects $object }}
  {{- end }}
{{- end }}
{{- toJson $objects }}
{{- end }}
