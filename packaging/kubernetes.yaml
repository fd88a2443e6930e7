# Three agents over gossip. Build the image pogo:local with scripts/image.sh and make it available to your nodes.
# Before the first `kubectl apply --filename kubernetes.yaml`, create the cluster key and the HTTP token:
#
#     docker run --rm pogo:local keygen >pogo.key
#     kubectl create secret generic pogo --from-file=key=pogo.key --from-literal=token="$(openssl rand -hex 24)"
#
# Commands run in any pod: kubectl exec pogo-0 -- /pogo members
apiVersion: v1
kind: ConfigMap
metadata:
  name: pogo
  labels: {app.kubernetes.io/name: pogo}
data:
  pogo.toml: |
    [membership]
    # The headless Service name resolves to all pods. DNS may return outdated addresses, so a restarted pod also dials
    # the peers that it saved in /data.
    backend = "gossip://0.0.0.0:7946?seeds=pogo&key=/run/pogo/key&data=/data"

    [agent]
    http = "0.0.0.0:7900"
---
apiVersion: v1
kind: Service
metadata:
  name: pogo
  labels: {app.kubernetes.io/name: pogo}
spec:
  clusterIP: None
  # Pods must discover each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: pogo}
  ports:
    - {name: gossip-tcp, port: 7946, protocol: TCP}
    - {name: gossip-udp, port: 7946, protocol: UDP}
    - {name: http, port: 7900, protocol: TCP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pogo
  labels: {app.kubernetes.io/name: pogo}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: pogo}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pogo
  labels: {app.kubernetes.io/name: pogo}
spec:
  serviceName: pogo
  replicas: 3
  # Start all pods together, including after a full outage. Updates still roll one pod at a time.
  podManagementPolicy: Parallel
  # A StatefulSet stops each pod before it starts the replacement. If you use a Deployment with quorum children, set
  # strategy.rollingUpdate to {maxSurge: 0, maxUnavailable: 1}. Without quorum=N in the URL, no quorum child can start
  # while there are more than 2 * size - 1 members, so a surge pod blocks the drain of the pod that it replaces.
  selector:
    matchLabels: {app.kubernetes.io/name: pogo}
  template:
    metadata:
      labels: {app.kubernetes.io/name: pogo}
    spec:
      # The time from SIGTERM to SIGKILL must exceed the drain timeout plus the longest grace period of any child. The
      # drain takes up to 10 s, or 30 s with preset=wan (--drain). The remaining children are then stopped with their
      # `grace`, 5 s by default. Raise this if you raise either: a killed child cannot save its state.
      terminationGracePeriodSeconds: 50
      automountServiceAccountToken: false
      # Service link variables would share the POGO_ prefix with the agent's settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        # Otherwise each mount makes the existing files readable by the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: pogo}
      containers:
        - name: pogo
          image: pogo:local
          args: [agent, --config, /etc/pogo/pogo.toml]
          env:
            - name: POGO_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POGO_HTTP_TOKEN
              valueFrom: {secretKeyRef: {name: pogo, key: token}}
          ports:
            - {name: gossip-tcp, containerPort: 7946, protocol: TCP}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
            - {name: http, containerPort: 7900, protocol: TCP}
          # These two paths need no token.
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            # Makes an update outlast the 30 s for which cluster DNS may cache the Service's addresses. Otherwise a last
            # pod with no saved peers could resolve only replaced pods, and form a cluster of its own. minReadySeconds
            # cannot do this: before Kubernetes 1.34, it is ignored with the Parallel policy.
            initialDelaySeconds: 15
            periodSeconds: 5
            timeoutSeconds: 2
          # Enough for a few thousand children. Add the resources that your programs need.
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: settings, mountPath: /etc/pogo, readOnly: true}
            - {name: key, mountPath: /run/pogo, readOnly: true}
            - {name: data, mountPath: /data}
      volumes:
        - name: settings
          configMap: {name: pogo}
        - name: key
          secret:
            secretName: pogo
            defaultMode: 0440
            items: [{key: key, path: key}]
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
