{{- /* Adds extraVolumes and extraVolumeMounts to the replicas' Pod spec. Arguments: that `pod`, and the chart's `values`. */ -}}
{{- define "holdfast.addVolumes" }}
{{- with .values.extraVolumes }}
  {{- $_ := set $.pod "volumes" (concat (default (list) $.pod.volumes) .) }}
{{- end }}

{{- range $container := .pod.containers }}
  {{- if eq $container.name "holdfast" }}
    {{- range $mount := $.values.extraVolumeMounts }}
      {{- range $container.volumeMounts }}
        {{- if eq (clean .mountPath) (clean $mount.mountPath) }}
          {{- fail (printf "extraVolumeMounts has the mountPath %s, which would hide the volume %q: use another path" $mount.mountPath .name) }}
        {{- end }}
      {{- end }}
      {{- $_ := set $container "volumeMounts" (append (default (list) $container.volumeMounts) $mount) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- /*
Fails unless each mount names exactly one volume. The API server may accept such a StatefulSet, and reject only its Pods.
Arguments: the `workload`, which is the StatefulSet or the DaemonSet, and the `remedy`.
*/ -}}
{{- define "holdfast.checkVolumes" }}
{{- $pod := .workload.spec.template.spec }}
{{- $names := list }}
{{- range .workload.spec.volumeClaimTemplates }}{{ $names = append $names .metadata.name }}{{ end }}
{{- range $pod.volumes }}
  {{- if has .name $names }}
    {{- fail (printf "the %s would have two volumes named %q. %s" $.workload.kind .name $.remedy) }}
  {{- end }}
  {{- $names = append $names .name }}
{{- end }}

{{- range $container := concat $pod.containers (default (list) $pod.initContainers) }}
  {{- range $container.volumeMounts }}
    {{- if not (has .name $names) }}
      {{- fail (printf "the container %s mounts the volume %q, which the %s would lack. %s" $container.name .name $.workload.kind $.remedy) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
