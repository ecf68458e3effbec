# `cargo xtask generate` copies this from deploy/agent/roles.yaml.
# A patch that gives the agents the `node` role. kustomization.yaml inserts the namespace after the fourth colon.
apiVersion: v1
kind: ConfigMap
metadata:
  name: holdfast-roles
data:
  roles.yaml: |
    node: {users: ["system:serviceaccount:holdfast:holdfast-agent"], groups: ["holdfast:nodes"]}
    viewer: {groups: ["holdfast:viewers"]}
    operator: {groups: ["holdfast:operators"]}
    admin: {groups: ["holdfast:admins"]}
