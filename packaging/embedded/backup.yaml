# Saves a daily snapshot of the service in store.yaml or gossip.yaml. Replace `tenants` with your service's name.
# Build the image pogo:local with scripts/image.sh, push it to your registry, and put its new name below.
# The token and the states travel over plain HTTP, so the network between the pods must be private or encrypted.
# Each job writes its own file. Copy the files out of the cluster, and delete the old ones.
# Needs Kubernetes 1.31 or newer.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: tenants-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: tenants-backup
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 3600
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65534
            runAsGroup: 65534
            fsGroup: 65534
            # Otherwise each mount makes the existing snapshots readable by the group.
            fsGroupChangePolicy: OnRootMismatch
          containers:
            - name: backup
              image: pogo:local
              args: [snapshot, save, "/backups/$(POD).snapshot", --http, "http://tenants:3000/pogo"]
              env:
                - name: POD
                  valueFrom: {fieldRef: {fieldPath: metadata.name}}
                - name: POGO_HTTP_TOKEN
                  valueFrom: {secretKeyRef: {name: tenants, key: token}}
              volumeMounts:
                - {name: backups, mountPath: /backups}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: tenants-backups}
