# The ticket shop on three machines. It needs rbac.yaml, the Secret shop-tls, and your image.
# The guide is docs/otp/kubernetes.md.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shop
spec:
  replicas: 3
  # No pod becomes ready alone, so the default would never create the second one.
  podManagementPolicy: Parallel
  serviceName: shop # nodes find each other without DNS, so the Service need not be headless
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      serviceAccountName: otp
      terminationGracePeriodSeconds: 60 # covers `preStop`, and each child's `shutdown` in turn
      affinity:
        podAntiAffinity: # two copies on one machine would fail together
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: shop}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001 # lets the node read its key and write to its volume
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: otp
          image: registry.example.org/shop:1
          command: [otp, run, /app/supervisors.yaml]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: XDG_STATE_HOME, value: /data/state}
            - {name: PROVIDER, value: /data/provider} # the shop's fake payment provider
          ports:
            - {name: web, containerPort: 8000}
            - {name: nodes, containerPort: 7000}
            - {name: metrics, containerPort: 9464}
          # Do not use /ready for liveness: that would kill a pod while its copies catch up.
          readinessProbe:
            httpGet: {path: /ready, port: 9464}
            periodSeconds: 5
            timeoutSeconds: 6
          lifecycle:
            preStop: # keeps serving until the Service has stopped sending new connections
              sleep: {seconds: 10}
          resources: # at the limit, the whole container is killed; each session needs about 6 MB
            requests: {cpu: 250m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tls, mountPath: /tls, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tls, secret: {secretName: shop-tls, defaultMode: 0440}}
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
---
apiVersion: v1
kind: Service
metadata:
  name: shop
spec:
  selector: {app: shop}
  ports:
    - {name: web, port: 8000}
---
# Three copies survive the loss of one, so machines are drained one at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: shop
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: shop}
