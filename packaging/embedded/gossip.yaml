# A service that embeds Pogo, without a store. Three voters run the workers, and any number of non-voters call them.
# If the non-voters declare the workers too, the builder must name their mode, as in `.exclusivity(Exclusivity::Singleton)`.
# Needs Kubernetes 1.31 or newer.
# Replace the image tenants:local with that of your service, and create its secret:
#
#     pogo keygen --out pogo.key
#     kubectl create secret generic tenants --from-file=key=pogo.key --from-literal=token="$(openssl rand -hex 24)"
#
# Update the voters first, with update-voters.sh, because only they can detect a release that cannot run the workers.
apiVersion: v1
kind: Service
metadata:
  name: tenants
spec:
  selector: {app: tenants}
  ports:
    - {name: http, port: 3000}
---
apiVersion: v1
kind: Service
metadata:
  name: tenants-voters
spec:
  clusterIP: None
  # Voters must discover each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {app: tenants, role: voter}
  ports:
    - {name: gossip-tcp, port: 7946, protocol: TCP}
    - {name: gossip-udp, port: 7946, protocol: UDP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tenants-voters
spec:
  maxUnavailable: 1
  # An unready pod of a halted rollout must not block the drain of its node.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app: tenants, role: voter}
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
    matchLabels: {app: tenants, role: non-voter}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tenants-voters
spec:
  serviceName: tenants-voters
  replicas: 3
  # Start all voters together, including after a full outage.
  podManagementPolicy: Parallel
  # A changed template reaches no pod until update-voters.sh lowers the partition. Keep it equal to `replicas`.
  updateStrategy:
    rollingUpdate: {partition: 3}
  selector:
    matchLabels: {app: tenants, role: voter}
  template:
    metadata:
      labels: {app: tenants, role: voter}
    spec:
      # Covers preStop (5 s), requests in flight (5 s), the drain (10 s), the workers' grace period (5 s) and their last writes.
      terminationGracePeriodSeconds: 50
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        # Otherwise each mount makes the existing files readable by the group.
        fsGroupChangePolicy: OnRootMismatch
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: tenants, role: voter}
      containers:
        - name: tenants
          image: tenants:local
          # The member's name defaults to the pod's name.
          args: ["gossip://0.0.0.0:7946?seeds=tenants-voters&key=/run/pogo/key&quorum=2&data=/data"]
          env:
            - {name: LISTEN, value: "0.0.0.0:3000"}
            - name: POGO_HTTP_TOKEN
              valueFrom: {secretKeyRef: {name: tenants, key: token}}
          ports:
            - {name: http, containerPort: 3000}
            - {name: gossip-tcp, containerPort: 7946, protocol: TCP}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          # The service responds only once it has joined.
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
            # Replaces minReadySeconds, which the Parallel policy ignores before Kubernetes 1.34.
            initialDelaySeconds: 30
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
            - {name: data, mountPath: /data}
      volumes:
        - name: secrets
          secret: {secretName: tenants, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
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
    matchLabels: {app: tenants, role: non-voter}
  template:
    metadata:
      labels: {app: tenants, role: non-voter}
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
            matchLabels: {app: tenants, role: non-voter}
      containers:
        - name: tenants
          image: tenants:local
          # The member's name defaults to the pod's name.
          args: ["gossip://0.0.0.0:7946?seeds=tenants-voters&key=/run/pogo/key&quorum=2&voter=no"]
          env:
            - {name: LISTEN, value: "0.0.0.0:3000"}
            - name: POGO_HTTP_TOKEN
              valueFrom: {secretKeyRef: {name: tenants, key: token}}
          ports:
            - {name: http, containerPort: 3000}
            - {name: gossip-tcp, containerPort: 7946, protocol: TCP}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          # The service responds only once it has joined.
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
