# Muster's functions on Kubernetes. NATS is expected to run already, for example by its own Helm chart.
#
#   kubectl create namespace muster
#   kubectl -n muster create secret generic muster-nats --from-file=user.creds=cluster/function.all.creds --from-file=ca.crt=cluster/tls/ca.crt
#   kubectl -n muster apply -f deploy/kubernetes/muster.yaml
#
# streams.yaml creates the buckets through the NATS controller (NACK). Without it, Muster creates them.
# docs/install.md shows how to build the image and copy it to your registry.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: muster
  labels: {app.kubernetes.io/name: muster}
automountServiceAccountToken: false # muster does not use the Kubernetes API
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: muster
  labels: {app.kubernetes.io/name: muster}
spec:
  replicas: 3
  selector:
    matchLabels: {app.kubernetes.io/name: muster}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  template:
    metadata:
      labels: {app.kubernetes.io/name: muster}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9464"}
    spec:
      serviceAccountName: muster
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30 # muster finishes its requests and exits within 25 s
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: muster}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532 # grants read access to the secret
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: muster
          image: registry.example.org/muster:0.1.0
          # --max-file-store repeats the NATS servers' max_file_store.
          args: [serve, --replicas, "3", --max-file-store, 10GB, --http, "0.0.0.0:9464"]
          env:
            - {name: NATS_URL, value: "tls://nats.nats.svc:4222"}
            - {name: NATS_CREDS, value: /etc/muster/user.creds}
            - {name: NATS_CA, value: /etc/muster/ca.crt}
          ports:
            - {name: http, containerPort: 9464}
          # Liveness ignores NATS, because restarting the pod would not fix a NATS outage.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 3
          # A rolling update waits until the new pod can serve requests.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 3
            timeoutSeconds: 3
            failureThreshold: 2
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: nats, mountPath: /etc/muster, readOnly: true}
      volumes:
        - name: nats
          secret:
            secretName: muster-nats
            defaultMode: 0440
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: muster
  labels: {app.kubernetes.io/name: muster}
spec:
  minAvailable: 2
  selector:
    matchLabels: {app.kubernetes.io/name: muster}
