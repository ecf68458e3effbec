# The picture edits this file, to fail the Node.
apiVersion: v1
kind: Node
metadata: {name: node-1, labels: {kubernetes.io/os: linux}}
status: {conditions: [{type: Ready, status: "True"}]}
