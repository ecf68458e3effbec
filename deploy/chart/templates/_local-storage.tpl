{{- /*
Renders the fields that the replicas' Pod spec needs for either type of PersistentVolume.
Arguments: `pod` (that spec), and the volume's `path`.
*/ -}}
{{- define "holdfast.localPod" }}
{{- $replica := first .pod.containers }}
{{- $group := 65532 }}
{{- range $field := list "runAsGroup" "fsGroup" }}
  {{- $id := dig $field nil (default (dict) $.pod.securityContext) }}
  {{- if not (kindIs "invalid" $id) }}{{ $group = $id }}{{ end }}
{{- end }}
# The kubelet applies neither an SELinux label nor fsGroup to a hostPath volume.
securityContext:
  seLinuxOptions: {type: spc_t, level: s0}
initContainers:
  - name: init-volume
    image: {{ $replica.image | quote }}
    args: [init-volume, --data-dir=/var/lib/holdfast, --group={{ int $group }}]
    resources: {{ toJson $replica.resources }}
    securityContext:
      runAsNonRoot: false
      runAsUser: 0
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL], add: [CHOWN, DAC_OVERRIDE, FOWNER]}
    volumeMounts:
      - {name: data, mountPath: /var/lib/holdfast}
      - {name: directory, mountPath: /mnt/directory, readOnly: true}
# The kubelet does not create the directory of a `local` volume. Mounting the same path like this does.
volumes:
  - name: directory
    hostPath: {path: {{ .path | quote }}, type: DirectoryOrCreate}
{{- end }}

{{- /*
Renders a PersistentVolume on a Node's disk for each replica, pre-bound to its PVC.
The container runtime resolves a hostPath. The kubelet resolves a `local` path, on Talos inside its own container.
Arguments: `root` (the chart context), `pod` (the replicas' Pod spec), and the volume's `path` and `size`.
*/ -}}
{{- define "holdfast.localVolumes" }}
{{- $namespace := .root.Release.Namespace }}
{{- $replicas := int .root.Values.replicas }}
{{- $named := default (list) .root.Values.storage.local.nodes }}
{{- if and $named (ne (len $named) $replicas) }}
  {{- fail (printf "storage.local.nodes is %v: list one Node for each of the %d replicas, or leave it empty" $named $replicas) }}
{{- end }}

{{- /* An existing PV keeps its Node and its type. */ -}}
{{- $types := dict }}
{{- $nodes := dict }}
{{- range $i := until $replicas }}
  {{- $name := printf "%s-data-holdfast-%d" $namespace $i }}
  {{- if $named }}{{ $_ := set $nodes $name (index $named $i) }}{{ end }}
  {{- with lookup "v1" "PersistentVolume" "" $name }}
    {{- $node := first (first (first .spec.nodeAffinity.required.nodeSelectorTerms).matchExpressions).values }}
    {{- $_ := set $types $name (ternary "local" "hostPath" (hasKey .spec "local")) }}
    {{- $path := (get .spec (get $types $name)).path }}
    {{- if and $named (ne $node (index $named $i)) }}
      {{- fail (printf "storage.local.nodes[%d] is %s, but the PersistentVolume %s is on %s. To move the replica, see docs/operations/members.md#replace-a-node" $i (index $named $i) $name $node) }}
    {{- else if ne $path $.path }}
      {{- fail (printf "storage.local.path is %s, but the PersistentVolume %s is at %s, which cannot change" $.path $name $path) }}
    {{- else if eq (dig "status" "phase" "" .) "Released" }}
      {{- fail (printf "the PersistentVolume %s is Released because its PVC was deleted. To reuse its data on %s, run: kubectl patch pv %s -p '{\"spec\":{\"claimRef\":{\"uid\":null}}}'. Otherwise delete the PersistentVolume" $name $node $name) }}
    {{- end }}
    {{- $_ := set $nodes $name $node }}
  {{- end }}
{{- end }}

{{- /* The zone of each Node that can run a replica, by its hostname label. */ -}}
{{- $zones := dict }}
{{- if lt (len $nodes) $replicas }}
  {{- range (lookup "v1" "Node" "" "").items }}
    {{- $labels := default (dict) .metadata.labels }}
    {{- $fits := and (hasKey $labels "kubernetes.io/hostname") (not .spec.unschedulable) (ne (get $labels "kubernetes.io/os") "windows") }}
    {{- range $name, $value := $.pod.nodeSelector }}
      {{- $fits = and $fits (hasKey $labels $name) (eq (get $labels $name) $value) }}
    {{- end }}
    {{- range $taint := .spec.taints }}
      {{- $isTolerated := eq $taint.effect "PreferNoSchedule" }}
      {{- range $.pod.tolerations }}
        {{- $hasKey := has (get . "key") (list "" $taint.key) }}
        {{- $hasEffect := has (get . "effect") (list "" $taint.effect) }}
        {{- $hasValue := or (eq (get . "operator") "Exists") (eq (get . "value") (get $taint "value")) }}
        {{- $isTolerated = or $isTolerated (and $hasKey $hasEffect $hasValue) }}
      {{- end }}
      {{- $fits = and $fits $isTolerated }}
    {{- end }}
    {{- if $fits }}{{ $_ := set $zones (get $labels "kubernetes.io/hostname") (get $labels "topology.kubernetes.io/zone") }}{{ end }}
  {{- end }}
{{- end }}

{{- range $i := until $replicas }}
  {{- $name := printf "%s-data-holdfast-%d" $namespace $i }}
  {{- if not (hasKey $nodes $name) }}
    {{- /* The first free Node by name, in a zone that has no replica yet if there is one. */ -}}
    {{- $taken := list }}
    {{- range values $nodes }}{{ $taken = append $taken (get $zones .) }}{{ end }}
    {{- $free := list }}
    {{- $apart := list }}
    {{- range $node, $zone := $zones }}
      {{- if not (has $node (values $nodes)) }}
        {{- $free = append $free $node }}
        {{- if not (has $zone $taken) }}{{ $apart = append $apart $node }}{{ end }}
      {{- end }}
    {{- end }}
    {{- if not $free }}
      {{- fail (printf "storage.local.enabled needs a Node for each of the %d replicas, and these are schedulable: %v. Add Nodes, tolerate their taints in pod.tolerations, or name them in storage.local.nodes, which `helm template` always needs" $replicas (keys $zones | sortAlpha)) }}
    {{- end }}
    {{- $_ := set $nodes $name (first (concat $apart $free)) }}
  {{- end }}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: {{ $name }}
  labels:
    app.kubernetes.io/name: holdfast
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  capacity:
    storage: {{ $.size }}
  claimRef:
    namespace: {{ $namespace | quote }}
    name: data-holdfast-{{ $i }}
  persistentVolumeReclaimPolicy: Retain
  {{- $type := coalesce (get $types $name) $.root.Values.storage.local.volumeType "hostPath" }}
  {{ $type }}:
    path: {{ $.path | quote }}
    {{- if eq $type "hostPath" }}
    type: DirectoryOrCreate
    {{- end }}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions:
            - {key: kubernetes.io/hostname, operator: In, values: [{{ get $nodes $name | quote }}]}
{{- end }}
{{- end }}
