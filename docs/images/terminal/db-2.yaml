# The picture edits this file, to move the Pod.
apiVersion: v1
kind: Pod
metadata:
  name: db-2
  labels: {app: db}
  annotations: {holdfast.dev/floating-ip-pools: lan}
  ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: db, uid: default/db, controller: true}]
spec: {nodeName: node-1, containers: [{name: db, image: "busybox:1.37"}]}
status: {phase: Running}
