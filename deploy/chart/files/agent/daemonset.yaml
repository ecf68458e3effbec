# `cargo xtask generate` copies this from deploy/agent/daemonset.yaml.
# One token of an agent proves to the controller which Node it runs on. Another lets it read its DaemonSet.
# It needs that one after the DaemonSet was pruned, so GitOps tools keep this and the next two objects.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: holdfast-agent
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
automountServiceAccountToken: false
---
# A stopping agent checks whether it has a successor. If not, it removes its networks and rules from the Node.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: holdfast-agent
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
rules:
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [holdfast-agent]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: holdfast-agent
  annotations:
    argocd.argoproj.io/sync-options: Prune=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: holdfast-agent
subjects:
  - kind: ServiceAccount
    name: holdfast-agent
---
# Prometheus discovers the agents through this Service.
apiVersion: v1
kind: Service
metadata:
  name: holdfast-agent
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: holdfast-agent
  ports:
    - name: metrics
      port: 7681
      targetPort: metrics
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: holdfast-agent
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast-agent
  template:
    metadata:
      labels:
        app.kubernetes.io/name: holdfast-agent
    spec:
      serviceAccountName: holdfast-agent
      automountServiceAccountToken: true
      priorityClassName: system-node-critical
      hostNetwork: true
      # The service link variables provide the replicas' ClusterIPs.
      enableServiceLinks: true
      # A stopping agent waits up to 5 s for the API server, and may then clean up the Node.
      terminationGracePeriodSeconds: 10
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists
      securityContext:
        runAsUser: 0
        runAsGroup: 0
        # Under SELinux, the default type of containers may not write to hostPath volumes.
        seLinuxOptions:
          type: spc_t
          level: s0
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: agent
          image: holdfast:0.8.0
          args: [agent, --install]
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: HOLDFAST_ENDPOINTS
              value: "\
                holdfast-0.holdfast-peers.$(POD_NAMESPACE).svc:7601,\
                holdfast-1.holdfast-peers.$(POD_NAMESPACE).svc:7601,\
                holdfast-2.holdfast-peers.$(POD_NAMESPACE).svc:7601"
            - name: HOLDFAST_RESOLVE
              value: >-
                holdfast-0.holdfast-peers.$(POD_NAMESPACE).svc=$(REPLICA_0_SERVICE_HOST),
                holdfast-1.holdfast-peers.$(POD_NAMESPACE).svc=$(REPLICA_1_SERVICE_HOST),
                holdfast-2.holdfast-peers.$(POD_NAMESPACE).svc=$(REPLICA_2_SERVICE_HOST)
            - name: HOLDFAST_NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: HOLDFAST_CERTIFICATE_AUTHORITY
              value: /etc/holdfast/access/ca.crt
            - name: HOLDFAST_TOKEN_FILE
              value: /etc/holdfast/access/token
            - name: HOLDFAST_NETWORKS
              value: /etc/holdfast/networks
            # This listens on IPv4 too, also on a kernel without IPv6.
            - name: HOLDFAST_METRICS_LISTEN
              value: "[::]:7681"
            - name: HOLDFAST_LOG_FORMAT
              value: json
            - name: HOLDFAST_DAEMONSET
              value: $(POD_NAMESPACE)/holdfast-agent
          ports:
            - name: metrics
              containerPort: 7681
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              # Another user may own the CNI directories, as with Kubespray.
              add: [DAC_OVERRIDE]
          resources:
            requests:
              # Pod starts and lease renewals depend on the agent, so it needs CPU time even on a busy Node.
              cpu: 100m
              memory: 64Mi
          volumeMounts:
            - name: access
              mountPath: /etc/holdfast/access
              readOnly: true
            - name: networks
              mountPath: /etc/holdfast/networks
              readOnly: true
            - name: state
              mountPath: /var/lib/holdfast-agent
            - name: run
              mountPath: /run/holdfast
            - name: cni-bin
              mountPath: /opt/cni/bin
            - name: cni-conf
              mountPath: /etc/cni/net.d
            # The agent checks here which Pod network namespaces still exist.
            - name: netns
              mountPath: /var/run/netns
              mountPropagation: HostToContainer
              readOnly: true
      volumes:
        - name: access
          projected:
            sources:
              # The token's lifetime matters during an API server outage: see docs/operations/security.md.
              - serviceAccountToken:
                  path: token
                  audience: holdfast
                  expirationSeconds: 21600
              # Never use a Secret with a private key here: a kubelet can read every key of a Secret that its Pods
              # mount.
              - configMap:
                  name: holdfast-ca.crt
        - name: networks
          configMap:
            name: holdfast-networks
        - name: state
          hostPath:
            path: /var/lib/holdfast-agent
            type: DirectoryOrCreate
        - name: run
          hostPath:
            path: /run/holdfast
            type: DirectoryOrCreate
        - name: cni-bin
          hostPath:
            path: /opt/cni/bin
            type: DirectoryOrCreate
        - name: cni-conf
          hostPath:
            path: /etc/cni/net.d
            type: DirectoryOrCreate
        - name: netns
          hostPath:
            path: /var/run/netns
            type: DirectoryOrCreate
