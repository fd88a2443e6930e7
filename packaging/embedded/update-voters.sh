#!/usr/bin/env bash
# Applies a changed pod template to the voters of gossip.yaml, one at a time. It stops if the cluster is not ready for
# the next step, or if a new pod is not ready within TIMEOUT (5m by default).
#
# POGO_HTTP and POGO_HTTP_TOKEN must let `pogo wait` reach the service.
set -euo pipefail
voters=statefulset/${1:-tenants-voters}
replicas=$(kubectl get "$voters" --output 'jsonpath={.spec.replicas}')

# Kubernetes updates only the pods whose ordinal is at least $1.
set_partition() {
    kubectl patch "$voters" --patch "{\"spec\": {\"updateStrategy\": {\"rollingUpdate\": {\"partition\": $1}}}}"
}

# If the update stops early, Kubernetes then recreates any deleted voter with the previous template.
trap 'set_partition "$replicas"' EXIT

for ((ordinal = replicas - 1; ordinal >= 0; ordinal--)); do
    pogo wait
    set_partition "$ordinal"
    kubectl rollout status "$voters" --timeout "${TIMEOUT:-5m}"
done
pogo wait
