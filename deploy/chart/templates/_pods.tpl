{{- /*
The values that customise Pods. The schema checks only their shape, because its errors do not show the value.
The API server would reject most of these mistakes too, but only after Helm has applied the other objects.

Helm removes a null only if the key has a default or an earlier value, so these templates skip the other nulls.
*/ -}}

{{- /*
Renders the labels and annotations to add to a Pod template, as a JSON object.
Arguments: the `values` that have podLabels and podAnnotations, the `prefix` of their names, and the chart's `ownAnnotations`.
*/ -}}
{{- define "holdfast.podMetadata" }}
{{- $labels := include "holdfast.stringMap" (dict "field" (print .prefix "podLabels") "map" .values.podLabels "kind" "label") | fromJson }}
{{- $selected := list "app.kubernetes.io/name" "statefulset.kubernetes.io/pod-name" "batch.kubernetes.io/controller-uid" "controller-uid" }}
{{- $generated := list "controller-revision-hash" "pod-template-generation" "apps.kubernetes.io/pod-index" "batch.kubernetes.io/job-name" "job-name" }}
{{- range $key, $value := $labels }}
  {{- $problem := printf "%spodLabels.%s is %q" $.prefix $key $value }}
  {{- if has $key $selected }}
    {{- fail (printf "%s, but selectors depend on that label: use another key, such as app.kubernetes.io/part-of" $problem) }}
  {{- else if has $key $generated }}
    {{- fail (printf "%s, but Kubernetes sets that label: use another key" $problem) }}
  {{- else if not (regexMatch "^([A-Za-z0-9]([-_.A-Za-z0-9]{0,61}[A-Za-z0-9])?)?$" $value) }}
    {{- fail (printf "%s: expected up to 63 letters, digits, '-', '_' or '.', with a letter or digit at each end" $problem) }}
  {{- end }}
{{- end }}

{{- $annotations := include "holdfast.stringMap" (dict "field" (print .prefix "podAnnotations") "map" .values.podAnnotations "kind" "annotation") | fromJson }}
{{- $bytes := 0 }}
{{- range $key, $value := $annotations }}
  {{- if has $key $.ownAnnotations }}
    {{- fail (printf "%spodAnnotations.%s is %q, but the chart sets that annotation: use another key" $.prefix $key $value) }}
  {{- end }}
  {{- $bytes = add $bytes (len $key) (len $value) }}
{{- end }}
{{- if gt $bytes 262144 }}
  {{- fail (printf "%spodAnnotations has %d bytes: expected at most 262144" .prefix $bytes) }}
{{- end }}

{{- $metadata := dict }}
{{- with $labels }}{{ $_ := set $metadata "labels" . }}{{ end }}
{{- with $annotations }}{{ $_ := set $metadata "annotations" . }}{{ end }}
{{- toJson $metadata }}
{{- end }}

{{- /*
Checks the keys and types of labels or annotations, and renders them as a JSON object.
Arguments: the name of the `field`, its value `map`, and the `kind`: "label" or "annotation".
*/ -}}
{{- define "holdfast.stringMap" }}
{{- $dnsLabel := "[a-z0-9]([-a-z0-9]*[a-z0-9])?" }}
{{- $qualifiedName := printf "^(%s([.]%s)*/)?[A-Za-z0-9]([-_.A-Za-z0-9]{0,61}[A-Za-z0-9])?$" $dnsLabel $dnsLabel }}
{{- $entries := dict }}
{{- range $key, $value := .map }}
  {{- if kindIs "string" $value }}
    {{- /* Kubernetes allows capitals in the prefix of an annotation, but not in that of a label. */ -}}
    {{- $name := ternary (lower $key) $key (eq $.kind "annotation") }}
    {{- if or (not (regexMatch $qualifiedName $name)) (regexMatch "^[^/]{254}" $name) }}
      {{- fail (printf "%s has the key %q: expected NAME or DNS-SUBDOMAIN/NAME, where NAME has up to 63 letters, digits, '-', '_' or '.', with a letter or digit at each end" $.field $key) }}
    {{- end }}
    {{- $_ := set $entries $key $value }}
  {{- else if kindIs "map" $value }}
    {{- fail (printf "%s.%s is %s: expected a string. With --set, write each dot of a key as \\." $.field $key (toJson $value)) }}
  {{- else if not (kindIs "invalid" $value) }}
    {{- /* A conversion could change the text: YAML has already read 1.10 as 1.1, and `yes` as true. */ -}}
    {{- fail (printf "%s.%s is %s: expected a string. Quote it, or use --set-string" $.field $key (toJson $value)) }}
  {{- end }}
{{- end }}
{{- toJson $entries }}
{{- end }}

{{- /*
Checks a container's resources, and renders them as a JSON object.
They replace the default requests, so a limit cannot conflict with those. Arguments: the name of the `field`, and its value `resources`.
*/ -}}
{{- define "holdfast.resources" }}
{{- $resources := deepCopy (default (dict) .resources) }}
{{- $amounts := dict "requests" (dict) "limits" (dict) }}
{{- range $section, $quantities := pick $resources "requests" "limits" }}
  {{- range $name, $quantity := $quantities }}
    {{- $field := printf "%s.%s.%s" $.field $section $name }}
    {{- if kindIs "invalid" $quantity }}
      {{- /* The API server would read null as 0. */ -}}
      {{- $_ := unset $quantities $name }}
    {{- else if regexMatch "^(cpu|memory|ephemeral-storage|hugepages-.+|.+/.+)$" $name }}
      {{- $_ := set (get $amounts $section) $name (include "holdfast.amount" (dict "field" $field "quantity" $quantity) | float64) }}
    {{- else }}
      {{- fail (printf "%s is %s, but there is no such resource: expected cpu, memory, ephemeral-storage, hugepages-SIZE or DOMAIN/NAME" $field (toJson $quantity)) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- range $name, $limit := $amounts.limits }}
  {{- if and (hasKey $amounts.requests $name) (gt (get $amounts.requests $name) $limit) }}
    {{- fail (printf "%s.limits.%s is %v: expected at least the request, which is %v" $.field $name (get $resources.limits $name) (get $resources.requests $name)) }}
  {{- end }}
{{- end }}
{{- toJson $resources }}
{{- end }}

{{- /* Renders a Kubernetes quantity as a plain number. Arguments: the name of the `field`, and its value `quantity`. */ -}}
{{- define "holdfast.amount" }}
{{- $text := trim (toString .quantity) }}
{{- if not (regexMatch "^[+]?([0-9]+[.]?[0-9]*|[.][0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$" $text) }}
  {{- fail (printf "%s is %s: expected a quantity of 0 or more, such as 100m, 0.5 or 128Mi" .field (toJson .quantity)) }}
{{- end }}

{{- $factors := dict "" 1 "n" 1e-9 "u" 1e-6 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 }}
{{- $_ := merge $factors (dict "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60) }}
{{- $suffix := regexFind "[A-Za-z]*$" $text }}
{{- mulf (trimSuffix $suffix $text) (get $factors $suffix) }}
{{- end }}

{{- /*
Fails if Pod spec fields would leave a container without an image, or a Pod without Holdfast.
A list in those fields replaces the chart's list, and is not merged by name as a patch would be.
Arguments: the `pod` fields, the `prefix` of their name, and the name of the chart's `container`.
*/ -}}
{{- define "holdfast.checkContainers" }}
{{- $remedy := printf "To change the chart's container, use %[1]sresources, %[1]soptions or %[1]simage.pullPolicy" .prefix }}
{{- range $list, $containers := pick .pod "containers" "initContainers" }}
  {{- range $i, $container := $containers }}
    {{- if not $container.image }}
      {{- fail (printf "%spod.%s[%d] is %s: expected a complete container with an image, because the list is not merged with the chart's. %s" $.prefix $list $i (toJson $container) $remedy) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if hasKey .pod "containers" }}
  {{- $names := list }}
  {{- range .pod.containers }}{{ $names = append $names .name }}{{ end }}
  {{- if not (has .container $names) }}
    {{- fail (printf "%spod.containers has %s: expected the container %q too, because the list replaces the chart's. A sidecar belongs in %spod.initContainers, with restartPolicy: Always" .prefix (toJson $names) .container .prefix) }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* Checks agent.updateStrategy, and renders it as a JSON object, which is empty for Kubernetes' default. Argument: that value. */ -}}
{{- define "holdfast.updateStrategy" }}
{{- $strategy := dict }}
{{- if not (kindIs "invalid" .type) }}
  {{- if not (has .type (list "RollingUpdate" "OnDelete")) }}
    {{- fail (printf "agent.updateStrategy.type is %s: expected RollingUpdate or OnDelete" (toJson .type)) }}
  {{- end }}
  {{- $_ := set $strategy "type" .type }}
{{- end }}

{{- $rolling := default (dict) .rollingUpdate }}
{{- if not (has (toJson $rolling.maxSurge) (list "null" "0" "\"0%\"")) }}
  {{- fail (printf "agent.updateStrategy.rollingUpdate.maxSurge is %s: expected 0, because two agents cannot share a Node's ports and state. For a faster rollout, raise maxUnavailable" (toJson $rolling.maxSurge)) }}
{{- end }}

{{- /* Kubernetes ignores rollingUpdate with OnDelete, and reused values may still have it. */ -}}
{{- if and (ne (toString .type) "OnDelete") (not (kindIs "invalid" $rolling.maxUnavailable)) }}
  {{- $json := toJson $rolling.maxUnavailable }}
  {{- $isCount := and (regexMatch "^[1-9][0-9]{0,9}$" $json) (le (atoi $json) 2147483647) }}
  {{- $isPercentage := regexMatch "^\"0*([1-9][0-9]?|100)%\"$" $json }}
  {{- if not (or $isCount $isPercentage) }}
    {{- fail (printf "agent.updateStrategy.rollingUpdate.maxUnavailable is %s: expected an unquoted whole number of 1 or more, or a percentage from 1%% to 100%%. To restart the agents yourself, set agent.updateStrategy.type=OnDelete" $json) }}
  {{- end }}
  {{- $strategy = dict "type" "RollingUpdate" "rollingUpdate" (pick $rolling "maxUnavailable") }}
{{- end }}
{{- toJson $strategy }}
{{- end }}
