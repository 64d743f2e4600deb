# Optional: cert-manager creates and renews the Secret shop-tls, in place of `otp certs`.
# Every certificate of this authority can control the nodes, so use it for nothing else.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: shop-self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: shop-authority
spec:
  secretName: shop-authority
  issuerRef: {name: shop-self-signed}
  isCA: true
  commonName: shop authority
  duration: 87600h # ten years
  privateKey: {rotationPolicy: Never} # so that old and new certificates work together
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: shop-authority
spec:
  ca: {secretName: shop-authority}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: shop-tls
spec:
  secretName: shop-tls
  issuerRef: {name: shop-authority}
  uris: ["otp://shop-*"] # nodes check this, and ignore `dnsNames`
  usages: [digital signature, key encipherment, server auth, client auth]
  duration: 2160h # 90 days
  renewBefore: 960h # 40 days: `otp status` warns in the last 30
