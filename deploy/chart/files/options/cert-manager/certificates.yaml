# `cargo xtask generate` copies this from deploy/options/cert-manager/certificates.yaml.
# This CA is dedicated to one Holdfast install. Installs that share a CA need different replica organizations: see
# docs/operations/security.md.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: holdfast-self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: holdfast-ca
spec:
  secretName: holdfast-ca
  isCA: true
  commonName: holdfast
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Never
  issuerRef:
    name: holdfast-self-signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: holdfast
spec:
  ca:
    secretName: holdfast-ca
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: holdfast-replicas
spec:
  secretName: holdfast-replicas
  commonName: replicas
  subject:
    organizations: ["holdfast:replicas"]
  dnsNames:
    - "*.holdfast-peers.holdfast.svc"
    - holdfast.holdfast.svc
    - localhost
  ipAddresses: [127.0.0.1, "::1"]
  usages: [digital signature, client auth, server auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    name: holdfast
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: holdfast-admin
spec:
  secretName: holdfast-admin
  commonName: admin
  subject:
    organizations: ["holdfast:admins"]
  usages: [digital signature, client auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    name: holdfast
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: holdfast-operator
spec:
  secretName: holdfast-operator
  commonName: operator
  subject:
    organizations: ["holdfast:operators"]
  usages: [digital signature, client auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    name: holdfast
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: holdfast-viewer
spec:
  secretName: holdfast-viewer
  commonName: viewer
  subject:
    organizations: ["holdfast:viewers"]
  usages: [digital signature, client auth]
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  issuerRef:
    name: holdfast
