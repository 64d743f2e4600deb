# The rights that `cluster: {kubernetes: NAME}` needs. They cover all Leases of the namespace.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: otp
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: otp
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: otp
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: otp}
subjects:
  - {kind: ServiceAccount, name: otp}
