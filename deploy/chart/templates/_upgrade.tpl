{{- /*
Adds a warning to NOTES.txt, which Helm renders after the other templates. Arguments: the chart context, and the text.
*/ -}}
{{- define "holdfast.warn" }}
{{- $root := first . }}
{{- $_ := set $root "warnings" (append (default (list) $root.warnings) (last .)) }}
{{- end }}

{{- /* Renders a size in MiB, because the API server stores 1024Mi as 1Gi. Argument: the size. */ -}}
{{- define "holdfast.mebibytes" }}
{{- mul (atoi (regexFind "^[0-9]+" .)) (get (dict "Mi" 1 "Gi" 1024 "Ti" 1048576) (regexFind "[A-Za-z]*$" .)) }}
{{- end }}

{{- /*
Gives the StatefulSet's claim template the size and the StorageClass of the live one, which is immutable.
Arguments: `root` (the chart context), and the specs of the `wanted` and the `live` claim template.
*/ -}}
{{- define "holdfast.keepClaim" }}
{{- $namespace := .root.Release.Namespace }}
{{- $wasLocal := hasKey .live "selector" }}
{{- if ne $wasLocal (hasKey .wanted "selector") }}
  {{- fail (printf "an upgrade cannot change the kind of storage: set storage.local.enabled=%t, or see docs/operations/upgrade.md#limits" $wasLocal) }}
{{- end }}

{{- $size := .wanted.resources.requests.storage }}
{{- $liveSize := .live.resources.requests.storage }}
{{- $growth := sub (include "holdfast.mebibytes" $size) (include "holdfast.mebibytes" $liveSize) }}
{{- if $growth }}
  {{- $remedy := "A volume cannot shrink." }}
  {{- if $wasLocal }}
    {{- $remedy = "The size of local storage is not enforced." }}
  {{- else if gt $growth 0 }}
    {{- $remedy = "If the StorageClass allows expansion, run:" }}
    {{- range until (int .root.Values.replicas) }}
      {{- $remedy = printf "%s\n  kubectl -n %s patch pvc data-holdfast-%d -p '{\"spec\":{\"resources\":{\"requests\":{\"storage\":\"%s\"}}}}'" $remedy $namespace . $size }}
    {{- end }}
  {{- end }}
  {{- include "holdfast.warn" (list .root (printf "storage.size is %s, but the StatefulSet keeps %s, because its claim template is immutable.\n%s" $size $liveSize $remedy)) }}
  {{- $_ := set .wanted.resources.requests "storage" $liveSize }}
{{- end }}

{{- $class := get .wanted "storageClassName" }}
{{- $liveClass := get .live "storageClassName" }}
{{- if ne $class $liveClass }}
  {{- include "holdfast.warn" (list .root (printf "storageClass is %q, but the StatefulSet keeps %q, because its claim template is immutable.\nTo change the storage, see docs/operations/upgrade.md#limits." $class $liveClass)) }}
{{- end }}
{{- $_ := unset .wanted "storageClassName" }}
{{- if hasKey .live "storageClassName" }}{{ $_ := set .wanted "storageClassName" $liveClass }}{{ end }}
{{- end }}

{{- /*
Fails if applying the StatefulSet would end the quorum. Arguments: `root` (the chart context), the `wanted` and the `live` StatefulSet, and the wanted `image`.

The chart cannot see Raft's membership, only readiness: a ready replica is a member that knows a leader.
One that was removed, or never added, is not ready.
*/ -}}
{{- define "holdfast.protectQuorum" }}
{{- $replicas := int .wanted.spec.replicas }}
{{- $liveReplicas := int .live.spec.replicas }}
{{- $status := default (dict) .live.status }}
{{- $isRollingOut := ne (get $status "currentRevision") (get $status "updateRevision") }}

{{- $ready := list }}
{{- $stuck := list }}
{{- range $i := until $liveReplicas }}
  {{- $pod := lookup "v1" "Pod" $.root.Release.Namespace (printf "holdfast-%d" $i) }}
  {{- $isReady := false }}
  {{- range dig "status" "conditions" (list) $pod }}
    {{- if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = not $pod.metadata.deletionTimestamp }}{{ end }}
  {{- end }}
  {{- if $isReady }}
    {{- $ready = append $ready $i }}
  {{- else if and $pod $isRollingOut (eq (dig "metadata" "labels" "controller-revision-hash" "" $pod) (get $status "updateRevision")) }}
    {{- $stuck = append $stuck $i }}
  {{- end }}
{{- end }}

{{- /* Even from five to three: the remaining replicas restart with new arguments, and two of five are no quorum. */ -}}
{{- $problem := "" }}
{{- $members := list }}
{{- range $ready }}{{ if ge . $replicas }}{{ $members = prepend $members (printf "holdfast-%d" .) }}{{ end }}{{ end }}
{{- if $members }}
  {{- $problem = printf "replicas=%d would end the quorum, because it stops Raft members: %s. First run `holdfast member remove NAME` for each, as in docs/operations/members.md#add-or-remove-members" $replicas (join ", " $members) }}
{{- else if lt $replicas $liveReplicas }}
  {{- include "holdfast.warn" (list .root (printf "replicas went from %d to %d, which does not change Raft membership.\nIf `holdfast member list` fails or shows a stopped replica, see docs/operations/members.md#add-or-remove-members." $liveReplicas $replicas)) }}
{{- end }}

{{- /* The live template has the API server's defaults, so only checksums can be compared. They leave out the image, which kubectl may have set. */ -}}
{{- $checksum := dig "metadata" "annotations" "checksum/pod-template" "" .live }}
{{- $image := (first .live.spec.template.spec.containers).image }}
{{- $isChanged := or (ne $checksum (get .wanted.metadata.annotations "checksum/pod-template")) (ne $image .image) }}

{{- /*
Kubernetes restarts the replicas from the highest ordinal down, and waits for each, but not for lower ones that are unready.
So the worst moment is when it stops the highest ready replica. If `replicas` rises, it first waits for the new ones.
*/ -}}
{{- $quorum := add1 (div $replicas 2) }}
{{- if and $isChanged (not $problem) (gt $replicas 1) (le $replicas $liveReplicas) (ge (len $ready) $quorum) }}
  {{- $unready := list }}
  {{- $isRepair := false }}
  {{- range until (last $ready) }}
    {{- if not (has . $ready) }}{{ $unready = append $unready (printf "holdfast-%d" .) }}{{ end }}
    {{- $isRepair = or $isRepair (has . $stuck) }}
  {{- end }}

  {{- if lt (sub $replicas (add1 (len $unready))) $quorum }}
    {{- if $isRepair }}
      {{- include "holdfast.warn" (list .root (printf "the previous rollout is stuck, so there is no quorum while holdfast-%d restarts. To shorten that, run:\n  kubectl -n %s delete pod %s" (last $ready) .root.Release.Namespace (join " " $unready))) }}
    {{- else }}
      {{- $problem = printf "this upgrade would end the quorum, because it restarts holdfast-%d while other replicas are not ready: %s. Repair those first" (last $ready) (join ", " $unready) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if and $problem (not .root.Values.allowQuorumLoss) }}
  {{- fail (printf "%s. To go ahead anyway, set allowQuorumLoss=true" $problem) }}
{{- end }}
{{- end }}

{{- /* Warns of each PVC that will vanish when the rollout restarts its Pod. Argument: the chart context. */ -}}
{{- define "holdfast.warnOfTerminatingClaims" }}
{{- range $i := until (int .Values.replicas) }}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-holdfast-%d" $i) }}
  {{- if dig "metadata" "deletionTimestamp" "" $claim }}
    {{- include "holdfast.warn" (list $ (printf "the PVC data-holdfast-%d is Terminating, so holdfast-%d loses its volume when its Pod is deleted.\nIf the rollout stops there, delete no other Pod, and see docs/operations/upgrade.md#terminating-pvcs." $i $i)) }}
  {{- end }}
{{- end }}
{{- end }}

{{- /*
Fails if a rollout would mix this release with one before the last. Only a release's own tag shows that.
Argument: a live StatefulSet or DaemonSet, which may be empty.
*/ -}}
{{- define "holdfast.refuseSkippedRelease" }}
{{- $pods := add (dig "spec" "replicas" 0 .) (dig "status" "replicas" 0 .) (dig "status" "currentNumberScheduled" 0 .) (dig "status" "numberMisscheduled" 0 .) }}
{{- range dig "spec" "template" "spec" "containers" (list) . }}
  {{- if and $pods (has .name (list "holdfast" "agent")) (regexMatch ":v?0[.][1-6][.]0(@|$)" .image) }}
    {{- fail (printf "the %s %s runs %s, but a rolling upgrade needs 0.7.0: upgrade through 0.7.0, or stop all replicas and agents and start this release on the same data. See docs/operations/upgrade.md#from-an-older-release" $.kind $.metadata.name .image) }}
  {{- end }}
{{- end }}
{{- end }}
