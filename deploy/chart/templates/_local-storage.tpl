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
    {{- with $replica.imagePullPolicy }}
    imagePullPolicy: {{ . }}
    {{- end }}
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
Renders the local PersistentVolumes that exist, as a JSON array in the order of their generations. Argument: the chart context.

A Released PV is never reused. It gets a successor, from this chart or from the controller. Replica N's first PV is
NAMESPACE-data-holdfast-N (generation 0), and its successors are NAMESPACE-data-holdfast-N-G, with G = 1, 2, ...
*/ -}}
{{- define "holdfast.existingVolumes" }}
{{- $prefix := printf "%s-data-holdfast-" .Release.Namespace }}
{{- $byOrder := dict }}
{{- range (lookup "v1" "PersistentVolume" "" "").items }}
  {{- if regexMatch (printf "^%s[0-9]+(-[1-9][0-9]*)?$" $prefix) .metadata.name }}
    {{- $numbers := splitList "-" (print (trimPrefix $prefix .metadata.name) "-0") }}
    {{- $volume := dict "name" .metadata.name "ordinal" (first $numbers) "generation" (index $numbers 1) }}

    {{- $type := ternary "local" "hostPath" (hasKey .spec "local") }}
    {{- $node := first (first (first .spec.nodeAffinity.required.nodeSelectorTerms).matchExpressions).values }}
    {{- $_ := merge $volume (dict "type" $type "path" (get .spec $type).path "size" .spec.capacity.storage "node" $node) }}
    {{- $_ := merge $volume (dict "phase" (dig "status" "phase" "" .) "claimUid" (dig "claimRef" "uid" "" .spec)) }}

    {{- $annotations := default (dict) .metadata.annotations }}
    {{- $owner := printf "%s/%s" (get $annotations "meta.helm.sh/release-namespace") (get $annotations "meta.helm.sh/release-name") }}
    {{- $_ := set $volume "isOurs" (eq $owner (printf "%s/%s" $.Release.Namespace $.Release.Name)) }}
    {{- $_ := set $byOrder (printf "%09d %s" (atoi $volume.generation) $volume.ordinal) $volume }}
  {{- end }}
{{- end }}

{{- $volumes := list }}
{{- range $byOrder }}{{ $volumes = append $volumes . }}{{ end }}
{{- toJson $volumes }}
{{- end }}

{{- /*
Renders the zone of each Node that can run a replica, by its hostname label, as a JSON object.
Arguments: `nodes`, and `pod` (the replicas' Pod spec).
*/ -}}
{{- define "holdfast.schedulableNodes" }}
{{- $zones := dict }}
{{- range .nodes }}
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
{{- toJson $zones }}
{{- end }}

{{- /*
Renders the PersistentVolumes that this release owns, and a new one for each replica that has none to bind to.
Arguments: `root` (the chart context), `pod` (the replicas' Pod spec), the `existing` volumes, and the `path` and `size` of new ones.
*/ -}}
{{- define "holdfast.localVolumes" }}
{{- $namespace := .root.Release.Namespace }}
{{- $replicas := int .root.Values.replicas }}
{{- $named := default (list) .root.Values.storage.local.nodes }}
{{- if and $named (ne (len $named) $replicas) }}
  {{- fail (printf "storage.local.nodes is %v: list one Node for each of the %d replicas, or leave it empty" $named $replicas) }}
{{- end }}

{{- /* Superseded PVs stay in the release: `helm rollback` fails on an object that exists, but is not in the current revision. */ -}}
{{- $first := dict }}
{{- $current := dict }}
{{- $usedNodes := list }}
{{- range .existing }}
  {{- if eq .generation "0" }}{{ $_ := set $first .ordinal . }}{{ end }}
  {{- $_ := set $current .ordinal . }}
  {{- $usedNodes = append $usedNodes .node }}
  {{- if .isOurs }}{{ include "holdfast.localVolume" (set . "namespace" $namespace) }}{{ end }}
{{- end }}

{{- /* The Node of each replica that has one, and the PVs to create, both by ordinal. */ -}}
{{- $nodes := dict }}
{{- $missing := dict }}
{{- range $i := until $replicas }}
  {{- $ordinal := toString $i }}
  {{- $name := printf "%s-data-holdfast-%d" $namespace $i }}
  {{- $volume := get $current $ordinal }}
  {{- if not $volume }}
    {{- $_ := set $missing $ordinal (dict "name" $name "type" (default "hostPath" $.root.Values.storage.local.volumeType)) }}
    {{- if $named }}{{ $_ := set $nodes $ordinal (index $named $i) }}{{ end }}
  {{- else }}
    {{- /* The values name the Node where a replica started. The controller may have moved it since. */ -}}
    {{- $original := get $first $ordinal }}
    {{- if and $named $original (not (has (index $named $i) (list $original.node $volume.node))) }}
      {{- fail (printf "storage.local.nodes[%d] is %s, but the PersistentVolume %s is on %s. To move the replica, see docs/operations/members.md#replace-a-node" $i (index $named $i) $name $original.node) }}
    {{- else if ne $volume.path $.path }}
      {{- fail (printf "storage.local.path is %s, but the PersistentVolume %s is at %s, which cannot change" $.path $volume.name $volume.path) }}
    {{- end }}
    {{- $_ := set $nodes $ordinal $volume.node }}

    {{- /* The phase follows the deletion of a PVC with a delay. */ -}}
    {{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-holdfast-%d" $i) }}
    {{- $isReleased := or (eq $volume.phase "Released") (not (has $volume.claimUid (list "" (dig "metadata" "uid" "" $claim)))) }}
    {{- if and $isReleased (not (dig "spec" "volumeName" "" $claim)) }}
      {{- $successor := printf "%s-%d" $name (add1 (atoi $volume.generation)) }}
      {{- $_ := set $missing $ordinal (dict "name" $successor "type" $volume.type "previousNode" $volume.node) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* A successor stays with the data, unless that Node was deleted. */ -}}
{{- $allNodes := list }}
{{- if $missing }}{{ $allNodes = (lookup "v1" "Node" "" "").items }}{{ end }}
{{- $hostnames := list }}
{{- range $allNodes }}{{ $hostnames = append $hostnames (dig "labels" "kubernetes.io/hostname" "" .metadata) }}{{ end }}
{{- range $ordinal, $volume := $missing }}
  {{- if and $volume.previousNode (not (has $volume.previousNode $hostnames)) }}{{ $_ := unset $nodes $ordinal }}{{ end }}
{{- end }}

{{- /* A new Node has the taint not-ready until its CNI runs, as kind's workers do when `kind create cluster` returns. */ -}}
{{- $notReady := dict "key" "node.kubernetes.io/not-ready" "operator" "Exists" }}
{{- $tolerantPod := dict "nodeSelector" .pod.nodeSelector "tolerations" (append (default (list) .pod.tolerations) $notReady) }}
{{- $zones := include "holdfast.schedulableNodes" (dict "nodes" $allNodes "pod" $tolerantPod) | fromJson }}
{{- $readyNodes := include "holdfast.schedulableNodes" (dict "nodes" $allNodes "pod" .pod) | fromJson }}
{{- range $ordinal, $volume := $missing }}
  {{- if not (hasKey $nodes $ordinal) }}
    {{- /* The first free Node by name. Prefer one without an earlier replica's data, and then a zone without a replica. */ -}}
    {{- $taken := list }}
    {{- range values $nodes }}{{ $taken = append $taken (get $zones .) }}{{ end }}
    {{- $free := list }}
    {{- $unused := list }}
    {{- $apart := list }}
    {{- range $node, $zone := $zones }}
      {{- if not (has $node (values $nodes)) }}
        {{- $free = append $free $node }}
        {{- if not (has $node $usedNodes) }}
          {{- $unused = append $unused $node }}
          {{- if not (has $zone $taken) }}{{ $apart = append $apart $node }}{{ end }}
        {{- end }}
      {{- end }}
    {{- end }}
    {{- if not $free }}
      {{- $fewer := ternary "" ". For a cluster with one Node, set replicas=1" (or (eq $replicas 1) (not (empty $current))) }}
      {{- fail (printf "storage.local.enabled needs a Node for each of the %d replicas, and these are schedulable: %v. Add Nodes, tolerate their taints in pod.tolerations, or name them in storage.local.nodes, which `helm template` always needs%s" $replicas (keys $zones | sortAlpha) $fewer) }}
    {{- end }}

    {{- /* A Node that is not ready may also be broken, so it is the last resort. */ -}}
    {{- $candidates := concat $apart $unused $free }}
    {{- $ready := list }}
    {{- range $candidates }}{{ if hasKey $readyNodes . }}{{ $ready = append $ready . }}{{ end }}{{ end }}
    {{- $_ := set $nodes $ordinal (first (concat $ready $candidates)) }}
  {{- end }}

  {{- $fields := dict "namespace" $namespace "ordinal" $ordinal "node" (get $nodes $ordinal) "path" $.path "size" $.size }}
  {{- include "holdfast.localVolume" (merge $fields $volume) }}
{{- end }}
{{- end }}

{{- /*
Renders a PersistentVolume on a Node's disk, pre-bound to a replica's PVC.
The container runtime resolves a hostPath. The kubelet resolves a `local` path, on Talos inside its own container.
Arguments: `name`, `namespace`, `ordinal`, `node`, `type`, `path` and `size`.
*/ -}}
{{- define "holdfast.localVolume" }}
---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: {{ .name }}
  labels:
    app.kubernetes.io/name: holdfast
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
spec:
  accessModes: [ReadWriteOnce]
  capacity:
    storage: {{ .size }}
  claimRef:
    namespace: {{ .namespace | quote }}
    name: data-holdfast-{{ .ordinal }}
  persistentVolumeReclaimPolicy: Retain
  {{ .type }}:
    path: {{ .path | quote }}
    {{- if eq .type "hostPath" }}
    type: DirectoryOrCreate
    {{- end }}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions:
            - {key: kubernetes.io/hostname, operator: In, values: [{{ .node | quote }}]}
{{- end }}
