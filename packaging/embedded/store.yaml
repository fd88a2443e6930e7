# A service that embeds Pogo, on PostgreSQL. Every pod runs workers, so the Deployment can scale freely.
# Needs Kubernetes 1.31 or newer.
# Replace the image tenants:local with that of your service, and create its secret unless you have done that already:
#
#     kubectl create secret generic tenants --from-literal=token="$(openssl rand -hex 24)" \
#         --from-file=ca.pem --from-file=password=password.txt
#
# Unless your service calls `pogo::prepare`, run the SQL that `pogo schema --cluster pogo` prints before the first start.
# For etcd or Redis, change the URL, and run `pogo init` once.
apiVersion: v1
kind: Service
metadata:
  name: tenants
spec:
  selector: {app: tenants}
  ports:
    - {name: http, port: 3000}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tenants
spec:
  maxUnavailable: 1
  # An unready pod of a halted rollout must not block the drain of its node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app: tenants, role: member}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tenants
spec:
  replicas: 3
  # Also halts a release whose workers fail soon after they have become ready.
  minReadySeconds: 30
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {app: tenants, role: member}
  template:
    metadata:
      labels: {app: tenants, role: member}
    spec:
      # Covers preStop (5 s), requests in flight (5 s), the drain (10 s), the workers' grace period (5 s) and their last writes.
      terminationGracePeriodSeconds: 50
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: tenants, role: member}
      containers:
        - name: tenants
          image: tenants:local
          # The member's name defaults to the pod's name.
          args: ["postgres://tenants@postgres/tenants?sslrootcert=/run/pogo/ca.pem&password_file=/run/pogo/password"]
          env:
            - {name: LISTEN, value: "0.0.0.0:3000"}
            - name: POGO_HTTP_TOKEN
              valueFrom: {secretKeyRef: {name: tenants, key: token}}
          ports:
            - {name: http, containerPort: 3000}
            - {name: calls, containerPort: 7947}
          # The service responds only once it has reached the database and read the cluster's state.
          startupProbe:
            httpGet: {path: /pogo/healthz, port: http}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /pogo/healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
          # A release that cannot run the workers does not become ready, which halts its rollout.
          readinessProbe:
            httpGet: {path: /pogo/readyz/rollout, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          # Lets the Service stop routing requests to the pod before it gets SIGTERM.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          volumeMounts:
            - {name: secrets, mountPath: /run/pogo, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: tenants, defaultMode: 0440}
