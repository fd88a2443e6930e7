# The pods that the scenarios need beside those of the manifests.
apiVersion: v1
kind: Pod
metadata: {name: operator, labels: {fixture: operator}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: operator
      image: tools:local
      command: [sleep, "3600"]
      env:
        - {name: POGO_HTTP, value: "http://tenants:3000/pogo"}
        - name: POGO_HTTP_TOKEN
          valueFrom: {secretKeyRef: {name: tenants, key: token}}
---
# Calls one worker after another, each over a new connection to the Service.
apiVersion: v1
kind: Pod
metadata: {name: caller, labels: {fixture: caller}}
spec:
  terminationGracePeriodSeconds: 1
  restartPolicy: Never
  activeDeadlineSeconds: 3600
  containers:
    - name: caller
      image: tools:local
      args:
        - -c
        - |
          while sleep 0.1; do
              curl --silent --no-buffer --rate 10/s --connect-timeout 5 --max-time 60 --header 'Connection: close' \
                  --write-out ' <- %{url} %{http_code}\n' 'http://tenants:3000/tenants/t[0-23]'
          done
---
# Has no fsGroup, so it sees the permissions that the backup jobs have left.
apiVersion: v1
kind: Pod
metadata: {name: backups, labels: {fixture: backups}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: backups
      image: tools:local
      command: [sleep, "3600"]
      volumeMounts: [{name: backups, mountPath: /backups}]
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: tenants-backups}
---
apiVersion: v1
kind: Service
metadata: {name: postgres, labels: {fixture: postgres}}
spec:
  selector: {fixture: postgres}
  ports: [{port: 5432}]
---
apiVersion: v1
kind: Pod
metadata: {name: postgres, labels: {fixture: postgres}}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {fsGroup: 65534}
  containers:
    - name: postgres
      image: tools:local
      args:
        - -ec
        - |
          /usr/lib/postgresql/*/bin/initdb --no-sync --encoding UTF8 --username tenants --pwfile /secret/password data
          echo 'hostssl all all all scram-sha-256' >>data/pg_hba.conf
          # A stopped server returns after 30 s, with its data.
          while true; do
              /usr/lib/postgresql/*/bin/postgres -D data -h '*' -k /app -c jit=off \
                  -c ssl=on -c ssl_cert_file=/secret/server.pem -c ssl_key_file=/secret/server.key
              sleep 30
          done
      env:
        - {name: PGHOST, value: /app}
        - {name: PGUSER, value: tenants}
      readinessProbe:
        tcpSocket: {port: 5432}
        periodSeconds: 2
      volumeMounts: [{name: secret, mountPath: /secret}]
  volumes:
    - name: secret
      secret: {secretName: postgres, defaultMode: 0440}
