{{- /*
Lets a workload's ServiceAccount use the narrowest of OpenShift's SecurityContextConstraints that admits its Pods.
restricted-v2 and hostnetwork-v2 admit only user IDs of the Namespace's range. Argument: the workload.
*/ -}}
{{- define "holdfast.sccBinding" }}
{{- $pod := .spec.template.spec }}
{{- $usesHost := $pod.hostNetwork }}
{{- range $pod.volumes }}{{ $usesHost = or $usesHost .hostPath }}{{ end }}
{{- $metadata := set (pick .metadata "namespace" "labels") "name" (print (get .spec.template.metadata.labels "app.kubernetes.io/name") "-scc") }}
{{- /* The permission of a hook has to be a hook too, which runs before it. */ -}}
{{- with .metadata.annotations }}{{ $_ := set $metadata "annotations" (pick . "helm.sh/hook" "helm.sh/hook-delete-policy") }}{{ end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- toYaml $metadata | nindent 2 }}
rules:
  - apiGroups: [security.openshift.io]
    resources: [securitycontextconstraints]
    resourceNames: [{{ if $usesHost }}privileged{{ else }}nonroot-v2{{ end }}]
    verbs: [use]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- toYaml $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $metadata.name }}
subjects:
  - kind: ServiceAccount
    name: {{ $pod.serviceAccountName | quote }}
    namespace: {{ .metadata.namespace | quote }}
{{- end }}
