# `cargo xtask generate` copies this from deploy/group/statefulset.yaml.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: holdfast
spec:
  replicas: 3
  serviceName: holdfast-peers
  # The Raft cluster bootstraps only once all three replicas run, so they must start in parallel.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: holdfast
  template:
    metadata:
      labels:
        app.kubernetes.io/name: holdfast
    spec:
      serviceAccountName: holdfast
      priorityClassName: holdfast
      # Service links would set HOLDFAST_... variables, which holdfast reads as options.
      enableServiceLinks: false
      # A replica transfers leadership before it exits, which takes at most 20 s.
      terminationGracePeriodSeconds: 30
      # Losing one Node must not break the quorum, and losing one zone should not.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: holdfast
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: holdfast
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # Makes the data volume writable for the replica.
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: holdfast
          image: holdfast:0.8.0
          # All other options are environment variables, so that a patch can set a single one.
          args:
            - serve
            - --initial-members
            - >-
              holdfast-0=holdfast-0.holdfast-peers.$(POD_NAMESPACE).svc:7601,
              holdfast-1=holdfast-1.holdfast-peers.$(POD_NAMESPACE).svc:7601,
              holdfast-2=holdfast-2.holdfast-peers.$(POD_NAMESPACE).svc:7601
          env:
            - name: HOLDFAST_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: HOLDFAST_DATA_DIR
              value: /var/lib/holdfast
            # These listen on IPv4 too, also on a kernel without IPv6.
            - name: HOLDFAST_LISTEN
              value: "[::]:7601"
            - name: HOLDFAST_METRICS_LISTEN
              value: "[::]:7680"
            - name: HOLDFAST_ADVERTISE
              value: $(HOLDFAST_NAME).holdfast-peers.$(POD_NAMESPACE).svc:7601
            - name: HOLDFAST_CLUSTER_TOKEN
              valueFrom:
                secretKeyRef:
                  name: holdfast-cluster-token
                  key: token
            - name: HOLDFAST_CERT_FILE
              value: /etc/holdfast/certificates/tls.crt
            - name: HOLDFAST_KEY_FILE
              value: /etc/holdfast/certificates/tls.key
            - name: HOLDFAST_TRUSTED_CA_FILE
              value: /etc/holdfast/certificates/ca.crt
            - name: HOLDFAST_ROLES_FILE
              value: /etc/holdfast/roles/roles.yaml
            - name: HOLDFAST_LOG_FORMAT
              value: json
            # With these, `holdfast member replace` works in the Pod.
            - name: HOLDFAST_CERTIFICATE_AUTHORITY
              value: $(HOLDFAST_TRUSTED_CA_FILE)
            - name: HOLDFAST_CLIENT_CERTIFICATE
              value: $(HOLDFAST_CERT_FILE)
            - name: HOLDFAST_CLIENT_KEY
              value: $(HOLDFAST_KEY_FILE)
            - name: HOLDFAST_REQUIRE_PERSISTENT_STORAGE
              value: "true"
            # An upgrade can be rolled back for this long: see docs/operations/upgrade.md.
            - name: HOLDFAST_ROLLBACK_WINDOW
              value: 24h
            # This applies only to a new ledger: see docs/reference/pools.md#allocation-order.
            - name: HOLDFAST_ALLOCATION_ORDER
              value: reuse-last
            # The leader replaces empty members and the volumes of deleted Nodes: see self-repair.yaml.
            - name: HOLDFAST_SELF_REPAIR
              value: "true"
          ports:
            - name: grpc
              containerPort: 7601
            - name: metrics
              containerPort: 7680
          # A replica responds once it has loaded its data, which takes longer after a power loss.
          startupProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 2
            failureThreshold: 300
          # A replica that waits for the others is alive, and is not restarted.
          livenessProbe:
            httpGet:
              path: /livez
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A replica is ready once it knows a leader and has applied what was committed.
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
          # No memory limit: the ledger is held in memory, so all replicas would hit a limit at the same time.
          resources:
            requests:
              cpu: 100m
              memory: 256Mi
          volumeMounts:
            - name: data
              mountPath: /var/lib/holdfast
            - name: certificates
              mountPath: /etc/holdfast/certificates
              readOnly: true
            - name: roles
              mountPath: /etc/holdfast/roles
              readOnly: true
      volumes:
        # The Pods do not start until this Secret exists.
        - name: certificates
          secret:
            secretName: holdfast-replicas
            defaultMode: 0440
        - name: roles
          configMap:
            name: holdfast-roles
  # The volumes have the ledger, so they outlive the StatefulSet.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 4Gi
