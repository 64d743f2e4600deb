# One scheduled job, which runs in one of two pods. It needs rbac.yaml, and any image with `otp`.
apiVersion: v1
kind: ConfigMap
metadata:
  name: reports
data:
  supervisors.yaml: |
    id: reports
    node:
      name: "${POD}"
      cluster: {kubernetes: prod, discover: true}
      metrics: "0.0.0.0:9464"
    production: true
    children:
      - {id: report, command: [date], schedule: "* * * * *", singleton: true}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: reports
spec:
  replicas: 2
  selector:
    matchLabels: {app: reports}
  template:
    metadata:
      labels: {app: reports}
    spec:
      serviceAccountName: otp
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: otp
          image: registry.example.org/shop:1
          command: [otp, run, /config/supervisors.yaml]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: XDG_STATE_HOME, value: /tmp/state}
          readinessProbe:
            httpGet: {path: /ready, port: 9464}
            periodSeconds: 5
            timeoutSeconds: 6
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: config, configMap: {name: reports}}
        - {name: tmp, emptyDir: {}}
