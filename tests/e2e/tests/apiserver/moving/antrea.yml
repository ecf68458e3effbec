# What Antrea installs, as far as it concerns pools and Egresses: its definitions, webhooks, API groups and configuration.
# No process is behind them. The schemas take every object.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ippools.crd.antrea.io
  labels: {app: antrea, served-by: antrea-controller}
spec:
  group: crd.antrea.io
  scope: Cluster
  names: {kind: IPPool, plural: ippools, singular: ippool, shortNames: [ipp]}
  versions:
    - name: v1alpha2
      served: true
      storage: false
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
      subresources: {status: {}}
    - name: v1beta1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
      subresources: {status: {}}
  conversion:
    strategy: Webhook
    webhook:
      conversionReviewVersions: [v1, v1beta1]
      clientConfig: {service: {namespace: kube-system, name: antrea, path: /convert/ippool}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: externalippools.crd.antrea.io
  labels: {app: antrea}
spec:
  group: crd.antrea.io
  scope: Cluster
  names: {kind: ExternalIPPool, plural: externalippools, singular: externalippool, shortNames: [eip]}
  versions:
    - name: v1beta1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
      subresources: {status: {}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: egresses.crd.antrea.io
  labels: {app: antrea}
spec:
  group: crd.antrea.io
  scope: Cluster
  names: {kind: Egress, plural: egresses, singular: egress, shortNames: [eg]}
  versions:
    - name: v1beta1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
      subresources: {status: {}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: antreacontrollerinfos.crd.antrea.io
  labels: {app: antrea}
spec:
  group: crd.antrea.io
  scope: Cluster
  names: {kind: AntreaControllerInfo, plural: antreacontrollerinfos, singular: antreacontrollerinfo, shortNames: [aci]}
  versions:
    - name: v1beta1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: v1
kind: Service
metadata: {namespace: kube-system, name: antrea, labels: {app: antrea}}
spec:
  selector: {app: antrea, component: antrea-controller}
  ports: [{port: 443, targetPort: api}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta2.controlplane.antrea.io, labels: {app: antrea, served-by: antrea-controller}}
spec:
  group: controlplane.antrea.io
  version: v1beta2
  groupPriorityMinimum: 100
  versionPriority: 100
  service: {namespace: kube-system, name: antrea}
  insecureSkipTLSVerify: true
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.system.antrea.io, labels: {app: antrea, served-by: antrea-controller}}
spec:
  group: system.antrea.io
  version: v1beta1
  groupPriorityMinimum: 100
  versionPriority: 100
  service: {namespace: kube-system, name: antrea}
  insecureSkipTLSVerify: true
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1alpha1.stats.antrea.io, labels: {app: antrea, served-by: antrea-controller}}
spec:
  group: stats.antrea.io
  version: v1alpha1
  groupPriorityMinimum: 100
  versionPriority: 100
  service: {namespace: kube-system, name: antrea}
  insecureSkipTLSVerify: true
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: crdvalidator.antrea.io, labels: {app: antrea, served-by: antrea-controller}}
webhooks:
  - name: tiervalidator.antrea.io
    clientConfig: {service: {namespace: kube-system, name: antrea, path: /validate/tier}}
    rules:
      - {operations: [CREATE, UPDATE, DELETE], apiGroups: [crd.antrea.io], apiVersions: [v1beta1], resources: [tiers], scope: Cluster}
    admissionReviewVersions: [v1, v1beta1]
    sideEffects: None
    timeoutSeconds: 5
  - name: externalippoolvalidator.antrea.io
    clientConfig: {service: {namespace: kube-system, name: antrea, path: /validate/externalippool}}
    rules:
      - {operations: [CREATE, UPDATE], apiGroups: [crd.antrea.io], apiVersions: [v1alpha2, v1beta1], resources: [externalippools], scope: Cluster}
    admissionReviewVersions: [v1, v1beta1]
    sideEffects: None
    timeoutSeconds: 5
  - name: egressvalidator.antrea.io
    clientConfig: {service: {namespace: kube-system, name: antrea, path: /validate/egress}}
    rules:
      - {operations: [CREATE, UPDATE], apiGroups: [crd.antrea.io], apiVersions: [v1beta1], resources: [egresses], scope: Cluster}
    admissionReviewVersions: [v1, v1beta1]
    sideEffects: None
    timeoutSeconds: 5
  - name: ippoolvalidator.antrea.io
    clientConfig: {service: {namespace: kube-system, name: antrea, path: /validate/ippool}}
    rules:
      - {operations: [CREATE, UPDATE, DELETE], apiGroups: [crd.antrea.io], apiVersions: [v1beta1], resources: [ippools], scope: Cluster}
    admissionReviewVersions: [v1, v1beta1]
    sideEffects: None
    timeoutSeconds: 5
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: crdmutator.antrea.io, labels: {app: antrea, served-by: antrea-controller}}
webhooks:
  - name: acnpmutator.antrea.io
    clientConfig: {service: {namespace: kube-system, name: antrea, path: /mutate/acnp}}
    rules:
      - {operations: [CREATE, UPDATE], apiGroups: [crd.antrea.io], apiVersions: [v1beta1], resources: [clusternetworkpolicies], scope: Cluster}
    admissionReviewVersions: [v1, v1beta1]
    sideEffects: None
    timeoutSeconds: 5
---
apiVersion: v1
kind: ConfigMap
metadata: {namespace: kube-system, name: antrea-config, labels: {app: antrea}}
data:
  antrea-agent.conf: |
    featureGates:
    # A feature that is not set has its default.
    #  Egress: true

      AntreaIPAM: true

    #  ServiceExternalIP: true
    enableBridgingMode: false
  antrea-controller.conf: |
    featureGates:
    #  Egress: true

      AntreaIPAM: true

    #  ServiceExternalIP: true
    apiPort: 10349
---
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: kube-system, name: antrea-controller, labels: {app: antrea}}
spec:
  selector: {matchLabels: {app: antrea, component: antrea-controller}}
  template:
    metadata: {labels: {app: antrea, component: antrea-controller}}
    spec: {containers: [{name: antrea-controller, image: none}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {namespace: kube-system, name: antrea-agent, labels: {app: antrea}}
spec:
  selector: {matchLabels: {app: antrea, component: antrea-agent}}
  template:
    metadata: {labels: {app: antrea, component: antrea-agent}}
    spec: {containers: [{name: antrea-agent, image: none}]}
