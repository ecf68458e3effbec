{{- /*
Renders the image as NAME:TAG. `image` is either that string, or a map with `repository`, `tag` and `pullPolicy`.
Arguments: `root` (the chart context), and the `live` StatefulSet.
*/ -}}
{{- define "holdfast.image" }}
{{- $image := .root.Values.image }}
{{- if kindIs "map" $image }}
  {{- /* The map replaces the string of values.yaml, which a template cannot read, so Chart.yaml repeats the repository. */ -}}
  {{- $defaultRepository := .root.Chart.Annotations.defaultRepository }}
  {{- $repository := default $defaultRepository $image.repository }}
  {{- if regexMatch "@|:[^/]*$" $repository }}
    {{- fail (printf "image.repository is %q: expected a name without a tag or digest, which belong in image.tag" $repository) }}
  {{- end }}
  {{- if not (has (kindOf $image.tag) (list "string" "invalid")) }}
    {{- fail (printf "image.tag is %s: expected a string. Quote it, or use --set-string" (toJson $image.tag)) }}
  {{- end }}

  {{- /* `--set image.pullPolicy=...` also replaces a string that the user has set, which must not switch to the default image. */ -}}
  {{- if and .live (not $image.repository) }}
    {{- $running := (first .live.spec.template.spec.containers).image }}
    {{- $replaceableTag := ternary "[0-9]+[.][0-9]+[.][0-9]+$" "" (empty $image.tag) }}
    {{- if not (regexMatch (printf "^%s:%s" (regexQuoteMeta $defaultRepository) $replaceableTag) $running) }}
      {{- fail (printf "image.repository is missing, but the replicas run %s, which is not the default image: set image.repository and image.tag too" $running) }}
    {{- end }}
  {{- end }}

  {{- printf "%s:%s" $repository (default .root.Chart.AppVersion $image.tag) }}
{{- else }}
  {{- required "image is missing: expected NAME:TAG" $image }}
{{- end }}
{{- end }}

{{- /* Renders the pull policy, or nothing if it is not set. Arguments: the name of the `field`, and its value `image`. */ -}}
{{- define "holdfast.pullPolicy" }}
{{- if and (kindIs "map" .image) (not (kindIs "invalid" .image.pullPolicy)) }}
  {{- if not (has .image.pullPolicy (list "" "Always" "IfNotPresent" "Never")) }}
    {{- fail (printf "%s.pullPolicy is %s: expected Always, IfNotPresent or Never" .field (toJson .image.pullPolicy)) }}
  {{- end }}
  {{- .image.pullPolicy }}
{{- end }}
{{- end }}
