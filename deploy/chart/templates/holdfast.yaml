{{- /*
Applies the chart's values to the kustomize manifests in deploy/, which `cargo xtask generate` copies to files/.
A test checks that Helm and kustomize render the same objects.
*/ -}}
{{- $values := .Values }}
{{- $namespace := .Release.Namespace }}
{{- $live := lookup "apps/v1" "StatefulSet" $namespace "holdfast" }}
{{- $image := include "holdfast.image" (dict "root" . "live" $live) }}
{{- /* An earlier release may lack commands that the chart runs, and --reuse-values keeps the previous chart's default image. */ -}}
{{- if regexMatch ":v?0[.][1-7][.]0(@|$)" $image }}
  {{- fail (printf "image is %s, but this chart needs a build of %s under a new tag: set image, or use --reset-then-reuse-values instead of --reuse-values" $image .Chart.AppVersion) }}
{{- end }}
{{- include "holdfast.refuseSkippedRelease" $live }}
{{- include "holdfast.refuseSkippedRelease" (lookup "apps/v1" "DaemonSet" $namespace "holdfast-agent") }}
{{- /* Helm removes a value that is set to null. */ -}}
{{- range $key := list "storage" "options" "pod" "jobs" "agent" }}{{ $_ := set $values $key (default (dict) (get $values $key)) }}{{ end }}
{{- range $key := list "options" "pod" "updateStrategy" }}{{ $_ := set $values.agent $key (default (dict) (get $values.agent $key)) }}{{ end }}
{{- /* The gateway alone brings its own agents, which leave the CNI as it is. */ -}}
{{- if and $values.agent.egressGateway (not $values.agent.enabled) }}
  {{- if $values.agent.manageNetworks }}
    {{- fail "agent.manageNetworks needs agents with IPAM: set agent.enabled=true,agent.ipam=true" }}
  {{- end }}
  {{- $_ := set (set $values.agent "enabled" true) "ipam" false }}
{{- end }}
{{- /* `storage` may be a plain size. With --reuse-values, values added since the installed release are missing. */ -}}
{{- $storage := ternary (dict "size" $values.storage) $values.storage (kindIs "string" $values.storage) }}
{{- $size := dig "size" "4Gi" $storage }}
{{- $localPath := dig "local" "path" "/var/lib/holdfast" $storage }}
{{- $isLocal := dig "local" "enabled" false $storage }}
{{- if and $isLocal $values.storageClass }}
  {{- fail (printf "storageClass is %s: it must be empty with storage.local.enabled" $values.storageClass) }}
{{- end }}

{{- $pullPolicy := include "holdfast.pullPolicy" (dict "field" "image" "image" $values.image) }}
{{- $podMetadata := include "holdfast.podMetadata" (dict "values" $values "prefix" "" "ownAnnotations" (list)) | fromJson }}
{{- $replicaResources := include "holdfast.resources" (dict "field" "resources" "resources" $values.resources) | fromJson }}
{{- $jobResources := include "holdfast.resources" (dict "field" "jobs.resources" "resources" $values.jobs.resources) | fromJson }}
{{- include "holdfast.checkContainers" (dict "pod" $values.pod "prefix" "" "container" "holdfast") }}
{{- /* The schema refuses such keys for the agents and the Jobs. For the replicas, released values may have them. */ -}}
{{- range $key, $_ := omit $replicaResources "requests" "limits" "claims" }}
  {{- include "holdfast.warn" (list $ (printf "resources.%s has no effect: expected requests, limits or claims." $key)) }}
{{- end }}

{{- /*
The Pod network and cluster DNS may depend on the replicas for their IPs, if the agents install any network.
The user's own ConfigMap can get one at any time, so only manageNetworks without networks rules that out.
*/ -}}
{{- $hasIpam := and $values.agent.enabled $values.agent.ipam }}
{{- $hasNetworks := and $hasIpam (or $values.agent.networks (not $values.agent.manageNetworks)) }}
{{- $hadHostNetwork := dig "spec" "template" "spec" "hostNetwork" false $live }}
{{- $hostNetwork := or $values.hostNetwork $hasNetworks (and $hasIpam $isLocal) }}
{{- if and $values.agent.networks (not $hasIpam) }}
  {{- /* Networks that were installed earlier may still be on the Nodes. */ -}}
  {{- $hostNetwork = or $hostNetwork $hadHostNetwork }}
  {{- include "holdfast.warn" (list . "no agent installs agent.networks, so Pods get no interface IPs from them. Set agent.enabled=true,agent.ipam=true.") }}
{{- end }}
{{- /* The agents' IPs depend on the replicas, so those must not depend on the Node of a DNS Pod. */ -}}
{{- $avoidsDns := or $hostNetwork $values.agent.enabled }}
{{- if and $live $hostNetwork (not $hadHostNetwork) }}
  {{- include "holdfast.warn" (list . "the replicas move to the host network, so that they need no IP from themselves.\nTCP ports 7601 and 7680 must be free on their Nodes, and 7601 open to the other Nodes and Pods.") }}
{{- end }}
{{- if and $hasNetworks (not $isLocal) }}
  {{- include "holdfast.warn" (list . "if the StorageClass's driver needs Pod IPs from Holdfast, the replicas cannot start after a power cut.\nRun the driver in the host network, or install with storage.local.enabled=true.") }}
{{- end }}
{{- if $values.allowQuorumLoss }}
  {{- include "holdfast.warn" (list . "allowQuorumLoss is set, and Helm reuses values. Set it to false in the next upgrade.") }}
{{- end }}

{{- $paths := list (printf "files/%s.yaml" $values.mode) }}
{{- range $path, $_ := .Files.Glob "files/group/*.yaml" }}
  {{- $paths = append $paths $path }}
{{- end }}
{{- if not (dig "selfRepair" true $values.AsMap) }}
  {{- $paths = without $paths "files/group/self-repair.yaml" }}
  {{- $_ := set $values "options" (merge (dict) $values.options (dict "HOLDFAST_SELF_REPAIR" "false")) }}
{{- end }}
{{- if $values.certManager }}
  {{- $paths = append $paths "files/options/cert-manager/certificates.yaml" }}
{{- end }}
{{- if $values.prometheus }}
  {{- $paths = concat $paths (list "files/options/prometheus/monitor.yaml" "files/options/prometheus/alerts.yaml") }}
{{- end }}
{{- with $values.agent.egressRouteLink }}
  {{- if not $values.agent.egressGateway }}{{ fail "agent.egressRouteLink requires agent.egressGateway=true" }}{{ end }}
  {{- $_ := set $values.agent "options" (merge (dict) $values.agent.options (dict "HOLDFAST_EGRESS_ROUTE_LINK" .)) }}
{{- end }}
{{- if $values.agent.egressCilium }}
  {{- if not $values.agent.egressGateway }}{{ fail "agent.egressCilium requires agent.egressGateway=true" }}{{ end }}
  {{- $_ := set $values.agent "options" (merge (dict) $values.agent.options (dict "HOLDFAST_EGRESS_CILIUM" "true")) }}
  {{- if or (eq (int $values.replicas) 1) (regexMatch "^([12]s|[12]?[0-9]{1,3}ms)$" (toString (get $values.options "HOLDFAST_EGRESS_LEASE"))) }}
    {{- include "holdfast.warn" (list . "with agent.egressCilium, egress IPs are dropped whenever there is no leader for a lease.\nUse three replicas, and a lease of 3s or more.") }}
  {{- end }}
{{- end }}
{{- if eq (dig "egressAfterRemoval" "pass" $values.agent) "drop" }}
  {{- $_ := set $values.agent "options" (merge (dict) $values.agent.options (dict "HOLDFAST_EGRESS_AFTER_REMOVAL" "drop")) }}
{{- end }}
{{- /* The values of the egress gateway's JSON patches, keyed by file and by patched field. */ -}}
{{- $gateway := dict }}
{{- if $values.agent.egressGateway }}
  {{- if ne $values.mode "standalone" }}
    {{- fail "agent.egressGateway requires mode=standalone: with mode=antrea, antrea-agent hosts the egress IPs" }}
  {{- end }}
  {{- $paths = append $paths "files/options/egress-gateway/bgp.yaml" }}
  {{- range $file := list "agents" "replicas" }}
    {{- $fields := dict }}
    {{- range fromYamlArray ($.Files.Get (printf "files/options/egress-gateway/%s.yaml" $file)) }}
      {{- $_ := set $fields (base (trimSuffix "/-" .path)) .value }}
    {{- end }}
    {{- $_ := set $gateway $file $fields }}
  {{- end }}
{{- end }}
{{- if $values.agent.enabled }}
  {{- if ne $values.mode "standalone" }}
    {{- fail "agent.enabled requires mode=standalone: with mode=antrea, antrea-agent assigns Pod IPs" }}
  {{- end }}
{{- end }}

{{- /* Helm creates the Namespace (--create-namespace). */ -}}
{{- $objects := list }}
{{- $certs := dict }}
{{- range $path := $paths }}
  {{- range $document := splitList "\n---\n" ($.Files.Get $path) }}
    {{- $object := fromYaml $document }}
    {{- if eq $object.kind "Job" }}{{ $certs = deepCopy $object }}{{ end }}
    {{- $isReplaced := and $values.certManager (eq (dig "metadata" "name" "" $object) "holdfast-certs") }}
    {{- if not (or $isReplaced (has $object.kind (list "Namespace" "Kustomization"))) }}
      {{- $objects = append $objects $object }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $objects = concat $objects (include "holdfast.crdUpgrade" (dict "root" . "pod" $certs.spec.template.spec) | fromYamlArray) }}
{{- $objects = concat $objects (include "holdfast.agentObjects" (dict "root" . "hostNetwork" $hostNetwork) | fromJsonArray) }}
{{- $objects = concat $objects (include "holdfast.readinessGate" . | fromJsonArray) }}

{{- $members := list }}
{{- $endpoints := list }}
{{- $hosts := list }}
{{- range $i := until (int $values.replicas) }}
  {{- $host := printf "holdfast-%d.holdfast-peers.$(POD_NAMESPACE).svc" $i }}
  {{- $members = append $members (printf "holdfast-%d=%s:7601" $i $host) }}
  {{- $endpoints = append $endpoints (printf "%s:7601" $host) }}
  {{- $hosts = append $hosts (printf "%s=$(REPLICA_%d_SERVICE_HOST)" $host $i) }}
{{- end }}

{{- if and $values.agent.enabled (or $values.agent.networks $values.agent.manageNetworks) }}
  {{- $data := dict }}
  {{- range $name, $network := $values.agent.networks }}
    {{- $_ := set $data $name (ternary $network (toPrettyJson $network) (kindIs "string" $network)) }}
  {{- end }}
  {{- $metadata := dict "name" "holdfast-networks" }}
  {{- $objects = append $objects (dict "apiVersion" "v1" "kind" "ConfigMap" "metadata" $metadata "data" $data) }}
{{- end }}

{{- range $object := $objects }}
  {{- $_ := set $object.metadata "labels" (dict "app.kubernetes.io/name" "holdfast") }}
  {{- if has $object.kind (list "ServiceMonitor" "PrometheusRule") }}
    {{- $_ := merge $object.metadata.labels (default (dict) $values.prometheusLabels) }}
  {{- end }}
  {{- if not (or (has $object.kind (list "ClusterRole" "ClusterRoleBinding" "PriorityClass")) (contains "AdmissionPolicy" $object.kind)) }}
    {{- $_ := set $object.metadata "namespace" $namespace }}
  {{- end }}
  {{- range $object.subjects }}
    {{- $_ := set . "namespace" $namespace }}
  {{- end }}

  {{- if eq $object.kind "CronJob" }}
    {{- $_ := set $object.spec.jobTemplate.spec "template" (deepCopy $certs.spec.template) }}
  {{- else if and $values.runbookUrl (eq $object.kind "PrometheusRule") }}
    {{- range $group := $object.spec.groups }}
      {{- range $group.rules }}
        {{- $_ := set .annotations "runbook_url" (printf "%s#%s" $values.runbookUrl (lower .alert)) }}
      {{- end }}
    {{- end }}
  {{- else if eq $object.kind "Certificate" }}
    {{- $names := list }}
    {{- range $object.spec.dnsNames }}
      {{- $names = append $names (replace ".holdfast.svc" (printf ".%s.svc" $namespace) .) }}
    {{- end }}
    {{- if $names }}{{ $_ := set $object.spec "dnsNames" $names }}{{ end }}
  {{- else if eq $object.metadata.name "holdfast-roles" }}
    {{- $agent := printf "system:serviceaccount:%s:holdfast-agent" $namespace }}
    {{- if $values.roles }}
      {{- $roles := deepCopy $values.roles }}
      {{- if $values.agent.enabled }}
        {{- $users := uniq (append (dig "node" "users" (list) $roles) $agent) }}
        {{- $roles = mergeOverwrite $roles (dict "node" (dict "users" $users)) }}
      {{- end }}
      {{- $_ := set $object.data "roles.yaml" (toYaml $roles) }}
    {{- else if $values.agent.enabled }}
      {{- $patch := replace "system:serviceaccount:holdfast:holdfast-agent" $agent ($.Files.Get "files/agent/roles.yaml") }}
      {{- $_ := set $object "data" (fromYaml $patch).data }}
    {{- end }}
  {{- else if and (eq $object.kind "Role") (eq $object.metadata.name "holdfast-viewer") }}
    {{- /* In the host network, a port-forward reaches every loopback port of the Node. That rule is the last. */ -}}
    {{- if and (or $hostNetwork $values.pod.hostNetwork) (not $values.viewerPortForward) }}
      {{- $_ := set $object "rules" (initial $object.rules) }}
    {{- end }}
  {{- else if and $gateway (eq $object.kind "ClusterRole") (eq $object.metadata.name "holdfast") }}
    {{- range fromYamlArray ($.Files.Get "files/options/egress-gateway/role.yaml") }}
      {{- $_ := set $object "rules" (append $object.rules .value) }}
    {{- end }}
  {{- else if and $isLocal (eq $object.kind "ClusterRole") (eq $object.metadata.name "holdfast-self-repair") }}
    {{- $_ := set (first $object.rules) "verbs" (list "get" "list" "patch" "create") }}
  {{- else if and $isLocal (eq $object.kind "ValidatingAdmissionPolicy") }}
    {{- $_ := set (first $object.spec.variables) "expression" (toJson $localPath) }}
  {{- else if eq $object.kind "DaemonSet" }}
    {{- $pod := $object.spec.template.spec }}
    {{- $container := first $pod.containers }}
    {{- $_ := set $container "image" $image }}
    {{- with include "holdfast.pullPolicy" (dict "field" "agent.image" "image" $values.agent.image) | default $pullPolicy }}
      {{- $_ := set $container "imagePullPolicy" . }}
    {{- end }}
    {{- with include "holdfast.resources" (dict "field" "agent.resources" "resources" $values.agent.resources) | fromJson }}
      {{- $_ := set $container "resources" . }}
      {{- /* Kubernetes takes a limit as the request, if there is none. */ -}}
      {{- if not (or (get (default (dict) .requests) "cpu") (get (default (dict) .limits) "cpu")) }}
        {{- include "holdfast.warn" (list $ "agent.resources replaces the default requests and has no CPU, so a busy Node can delay Pod starts and lease renewals.\nSet agent.resources.requests.cpu, such as 100m.") }}
      {{- end }}
    {{- end }}
    {{- with $gateway.agents }}
      {{- $_ := set $container "env" (append $container.env .env) }}
      {{- $_ := set $container.securityContext.capabilities "add" .add }}
      {{- $_ := set $container "volumeMounts" (append $container.volumeMounts .volumeMounts) }}
      {{- $_ := set $pod "volumes" (append $pod.volumes .volumes) }}
      {{- $_ := set $pod "terminationGracePeriodSeconds" .terminationGracePeriodSeconds }}
    {{- end }}
    {{- if not $values.agent.ipam }}
      {{- $_ := set $container "args" (list "agent") }}
      {{- $capabilities := $container.securityContext.capabilities }}
      {{- $_ := set $capabilities "add" (without $capabilities.add "DAC_OVERRIDE") }}
      {{- if not $capabilities.add }}{{ $_ := unset $capabilities "add" }}{{ end }}
    {{- end }}
    {{- $env := list }}
    {{- range $container.env }}
      {{- if eq .name "HOLDFAST_ENDPOINTS" }}{{ $_ := set . "value" (join "," $endpoints) }}{{ end }}
      {{- if eq .name "HOLDFAST_RESOLVE" }}{{ $_ := set . "value" (join ", " $hosts) }}{{ end }}
      {{- $isUnused := and (not $values.agent.ipam) (eq .name "HOLDFAST_NETWORKS") }}
      {{- if not (or $isUnused (hasKey $values.agent.options .name)) }}{{ $env = append $env . }}{{ end }}
    {{- end }}
    {{- range $name, $value := $values.agent.options }}
      {{- $env = append $env (dict "name" $name "value" $value) }}
    {{- end }}
    {{- $_ := set $container "env" $env }}
    {{- range $pod.volumes }}
      {{- if eq .name "cni-bin" }}{{ $_ := set .hostPath "path" $values.agent.cniBinDir }}{{ end }}
      {{- if eq .name "cni-conf" }}{{ $_ := set .hostPath "path" $values.agent.cniConfDir }}{{ end }}
      {{- if and (not $values.agent.ipam) (has .name (list "networks" "cni-bin" "cni-conf")) }}
        {{- $_ := set (unset (unset . "configMap") "hostPath") "emptyDir" (dict) }}
      {{- end }}
    {{- end }}
    {{- include "holdfast.checkContainers" (dict "pod" $values.agent.pod "prefix" "agent." "container" $container.name) }}
    {{- $_ := mergeOverwrite $pod (pick $values.pod "imagePullSecrets") (deepCopy $values.agent.pod) }}
    {{- include "holdfast.checkVolumes" (dict "workload" $object "remedy" "agent.pod.volumes replaces the chart's volumes, so it must list them too") }}
    {{- with $values.agent.networks }}
      {{- /* A kubelet takes a minute or more to update a mounted ConfigMap, which `helm --wait` would not wait for. */ -}}
      {{- $_ := set $object.spec.template.metadata "annotations" (dict "checksum/networks" (toJson . | sha256sum)) }}
    {{- end }}
    {{- $metadata := include "holdfast.podMetadata" (dict "values" $values.agent "prefix" "agent." "ownAnnotations" (list "checksum/networks")) | fromJson }}
    {{- $_ := merge $object.spec.template.metadata $metadata }}
    {{- with include "holdfast.updateStrategy" $values.agent.updateStrategy | fromJson }}
      {{- $_ := set $object.spec "updateStrategy" . }}
    {{- end }}
  {{- else if eq $object.kind "StatefulSet" }}
    {{- $container := first $object.spec.template.spec.containers }}
    {{- if $avoidsDns }}
      {{- $_ := set $object.spec.template.spec "enableServiceLinks" true }}
      {{- $_ := set $container "env" (append $container.env (dict "name" "HOLDFAST_RESOLVE" "value" (join ", " $hosts))) }}
    {{- end }}
    {{- with $gateway.replicas }}{{ $_ := set $container "env" (append $container.env .env) }}{{ end }}
    {{- $env := list (dict "name" "HOLDFAST_KUBERNETES" "value" $values.mode) }}
    {{- range $container.env }}
      {{- $isSet := or (hasKey $values.options .name) (and $values.certManager (eq .name "HOLDFAST_CLUSTER_TOKEN")) }}
      {{- if not $isSet }}{{ $env = append $env . }}{{ end }}
    {{- end }}
    {{- range $name, $value := $values.options }}
      {{- $env = append $env (dict "name" $name "value" $value) }}
    {{- end }}
    {{- $_ := set $container "args" (list "serve" "--initial-members" (join ", " $members)) }}
    {{- $_ := set $container "env" $env }}
    {{- with $values.envFrom }}{{ $_ := set $container "envFrom" . }}{{ end }}
    {{- $_ := set $object.spec "replicas" $values.replicas }}
    {{- $claim := (first $object.spec.volumeClaimTemplates).spec }}
    {{- $_ := set $claim.resources.requests "storage" $size }}
    {{- if or $isLocal $values.storageClass }}{{ $_ := set $claim "storageClassName" $values.storageClass }}{{ end }}
  {{- end }}

  {{- $template := dict }}
  {{- if eq $object.kind "CronJob" }}
    {{- $template = $object.spec.jobTemplate.spec.template }}
  {{- else if has $object.kind (list "StatefulSet" "Job") }}
    {{- $template = $object.spec.template }}
  {{- end }}
  {{- if $template }}
    {{- $container := first $template.spec.containers }}
    {{- $_ := set $container "image" $image }}
    {{- with $pullPolicy }}{{ $_ := set $container "imagePullPolicy" . }}{{ end }}
    {{- /* A certificate Job runs beside a replica, so it might not fit there with a replica's requests. */ -}}
    {{- with ternary $replicaResources $jobResources (eq $object.kind "StatefulSet") }}
      {{- $_ := set $container "resources" . }}
    {{- end }}
    {{- $_ := merge $template.metadata (deepCopy $podMetadata) }}

    {{- $fields := deepCopy $values.pod }}
    {{- if eq $object.metadata.name "holdfast-crds" }}{{ $_ := unset $fields "serviceAccountName" }}{{ end }}
    {{- if and $avoidsDns (eq $object.kind "StatefulSet") }}{{ $_ := unset $fields "enableServiceLinks" }}{{ end }}
    {{- if $hostNetwork }}
      {{- range fromYamlArray ($.Files.Get "files/agent/host-network.yaml") }}
        {{- $_ := set $template.spec (base .path) .value }}
      {{- end }}
      {{- $_ := unset $fields "hostNetwork" }}
      {{- $_ := set $fields "tolerations" (concat $template.spec.tolerations (default (list) $fields.tolerations)) }}
    {{- end }}
    {{- $_ := set $template "spec" (mergeOverwrite $template.spec $fields) }}
  {{- end }}

  {{- if and (eq $object.kind "Job") (eq $object.metadata.name "holdfast-certs") }}
    {{- /* Helm cannot wait for a Job that deletes itself. Jobs are immutable, so each revision gets its own. */ -}}
    {{- $_ := unset $object.spec "ttlSecondsAfterFinished" }}
    {{- $hash := list $.Release.Revision $object.spec | toJson | sha256sum | trunc 8 }}
    {{- $_ := set $object.metadata "name" (print "holdfast-certs-" $hash) }}
  {{- else if and $isLocal (eq $object.kind "StatefulSet") }}
    {{- $pod := $object.spec.template.spec }}
    {{- $fields := include "holdfast.localPod" (dict "pod" $pod "path" $localPath) | fromYaml }}
    {{- range $list := list "volumes" "initContainers" }}
      {{- $_ := set $pod $list (concat (default (list) (get $pod $list)) (get $fields $list)) }}
    {{- end }}
    {{- $_ := merge $pod (pick $fields "securityContext") }}
    {{- /* While its PV is being replaced, the PVC must not bind to an unrelated one. */ -}}
    {{- $_ := set (first $object.spec.volumeClaimTemplates).spec "selector" (deepCopy $object.spec.selector) }}
  {{- end }}

  {{- if eq $object.kind "StatefulSet" }}
    {{- include "holdfast.addVolumes" (dict "pod" $object.spec.template.spec "values" $values) }}
    {{- $remedy := "Add volumes with extraVolumes, each under a name of its own, because pod.volumes replaces the chart's volumes" }}
    {{- include "holdfast.checkVolumes" (dict "workload" $object "remedy" $remedy) }}

    {{- $checksum := toJson $object.spec.template | replace (toJson $image) "" | sha256sum }}
    {{- $_ := set $object.metadata "annotations" (dict "checksum/pod-template" $checksum) }}
    {{- $claim := (first $object.spec.volumeClaimTemplates).spec }}
    {{- if $live }}
      {{- include "holdfast.keepClaim" (dict "root" $ "wanted" $claim "live" (first $live.spec.volumeClaimTemplates).spec) }}
      {{- include "holdfast.warnOfTerminatingClaims" $ }}
      {{- include "holdfast.protectQuorum" (dict "root" $ "wanted" $object "live" $live "image" $image) }}
    {{- end }}

    {{- if $isLocal }}
      {{- $existing := include "holdfast.existingVolumes" $ | fromJsonArray }}
      {{- if and $existing (not $live) }}
        {{- /* A PVC does not bind to a smaller PV. */ -}}
        {{- $_ := set $claim.resources.requests "storage" (last $existing).size }}
        {{- $ordinals := dict }}
        {{- range $existing }}{{ $_ := set $ordinals .ordinal true }}{{ end }}
        {{- if gt (len $ordinals) (int $values.replicas) }}
          {{- include "holdfast.warn" (list $ (printf "there are volumes of %d replicas. Unless you removed those members, set replicas=%d, or the quorum is at risk." (len $ordinals) (len $ordinals))) }}
        {{- end }}
      {{- end }}
      {{- $pod := $object.spec.template.spec }}
      {{- include "holdfast.localVolumes" (dict "root" $ "pod" $pod "existing" $existing "path" $localPath "size" $claim.resources.requests.storage) }}
    {{- end }}
  {{- end }}
  {{- if and ($.Capabilities.APIVersions.Has "security.openshift.io/v1") (has $object.kind (list "StatefulSet" "DaemonSet" "Job")) }}
    {{- include "holdfast.sccBinding" $object }}
  {{- end }}
---
{{ toYaml $object }}
{{- end }}
