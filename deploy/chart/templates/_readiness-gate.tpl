{{- /*
Renders the policy that gives Pods with a floating IP the readiness gate, as a JSON array. Argument: the chart context.
It has the newest API version that is served, and is left out if none is.
*/ -}}
{{- define "holdfast.readinessGate" }}
{{- $agent := .Values.agent }}
{{- $gate := default (dict) $agent.readinessGate }}
{{- $version := get $gate "apiVersion" }}
{{- range list "v1" "v1beta1" "v1alpha1" }}
  {{- if and (not $version) ($.Capabilities.APIVersions.Has (printf "admissionregistration.k8s.io/%s/MutatingAdmissionPolicy" .)) }}
    {{- $version = . }}
  {{- end }}
{{- end }}

{{- $objects := list }}
{{- if and $agent.egressGateway (not $agent.egressCilium) (dig "enabled" true $gate) }}
  {{- if $version }}
    {{- range splitList "\n---\n" (.Files.Get "files/options/readiness-gate/policy.yaml") }}
      {{- $objects = append $objects (set (fromYaml .) "apiVersion" (print "admissionregistration.k8s.io/" (base $version))) }}
    {{- end }}
  {{- else }}
    {{- include "holdfast.warn" (list . "the API server serves no MutatingAdmissionPolicies, so set the readiness gate holdfast.dev/floating-ip\nin each Pod template with a floating IP. See docs/floating-ips.md#make-readiness-depend-on-it.") }}
  {{- end }}
{{- end }}
{{- toJson $objects }}
{{- end }}
