# The CRDs of IPPool, ExternalIPPool, Egress, BGPPolicy and Reservation: kubectl apply --server-side --field-manager=holdfast -k deploy/crds
# They are separate from the controller, because deleting a CRD deletes all of its objects.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - crd.antrea.io.yaml
  - holdfast.dev
