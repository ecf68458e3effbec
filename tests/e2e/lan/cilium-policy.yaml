# The names, required fields, defaults and merge rules of the CRD of Cilium 1.20.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ciliumegressgatewaypolicies.cilium.io
spec:
  group: cilium.io
  scope: Cluster
  names:
    kind: CiliumEgressGatewayPolicy
    plural: ciliumegressgatewaypolicies
    singular: ciliumegressgatewaypolicy
    shortNames: [cegp]
  versions:
    - name: v2
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          required: [metadata]
          properties:
            spec:
              type: object
              required: [destinationCIDRs, egressGateway, selectors]
              properties:
                destinationCIDRs: {type: array, items: {type: string}}
                excludedCIDRs: {type: array, items: {type: string}}
                egressGateway: &gateway
                  type: object
                  required: [nodeSelector]
                  properties:
                    interface: {type: string}
                    egressIP:
                      type: string
                      maxLength: 39
                      x-kubernetes-validations: [{rule: "self == '' || isIP(self)"}]
                    nodeSelector: &selector
                      type: object
                      x-kubernetes-map-type: atomic
                      properties:
                        matchLabels:
                          type: object
                          additionalProperties:
                            {type: string, maxLength: 63, pattern: "^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$"}
                        matchExpressions:
                          type: array
                          x-kubernetes-list-type: atomic
                          items:
                            type: object
                            required: [key, operator]
                            properties:
                              key: {type: string}
                              operator: {type: string, enum: [In, NotIn, Exists, DoesNotExist]}
                              values: {type: array, x-kubernetes-list-type: atomic, items: {type: string}}
                egressGateways: {type: array, default: [], maxItems: 64, items: *gateway}
                selectors:
                  type: array
                  items:
                    type: object
                    properties: {namespaceSelector: *selector, nodeSelector: *selector, podSelector: *selector}
