#!/usr/bin/env bash
# Applies a changed pod template to the voters of gossip.yaml, one at a time. It stops if the cluster is not ready for
# the next step, or if a new pod is not ready within TIMEOUT (5m by default).
#
# By default, Kubernetes updates a voter while another is down, and recreates a deleted voter with the image of a halted
# rollout. The StatefulSet therefore has a `partition`, which this script lowers after each `pogo wait`:
#
#     export POGO_HTTP=http://tenants:3000/pogo   # also set POGO_HTTP_TOKEN
#     kubectl set image statefulset/tenants-voters tenants=IMAGE
#     packaging/embedded/update-voters.sh
#
# If it fails, run `kubectl rollout undo statefulset/tenants-voters`, and delete the unready pod. Then run the script
# again, which reverts the other updated voters.
set -euo pipefail
name=${1:-tenants-voters}
voters=statefulset/$name
limit=${TIMEOUT:-5m}
replicas=$(kubectl get "$voters" --output 'jsonpath={.spec.replicas}')

# Kubernetes updates only the pods whose ordinal is at least $1.
set_partition() {
    kubectl patch "$voters" --patch "{\"spec\": {\"updateStrategy\": {\"rollingUpdate\": {\"partition\": $1}}}}"
}

# Waits until the voter with the ordinal $1 has the new template, and all voters are ready.
await_voter() {
    local revision
    kubectl rollout status "$voters" --timeout "$limit"

    # That command only counts updated pods. After an undo, voters with lower ordinals satisfy it before this one is replaced.
    revision=$(kubectl get "$voters" --output 'jsonpath={.status.updateRevision}')
    kubectl wait pod --for delete --timeout "$limit" \
        --selector "statefulset.kubernetes.io/pod-name=$name-$1,controller-revision-hash!=$revision"
    kubectl rollout status "$voters" --timeout "$limit"
}

# If the update stops early, Kubernetes then recreates any deleted voter with the previous template.
trap 'set_partition "$replicas"' EXIT

for ((ordinal = replicas - 1; ordinal >= 0; ordinal--)); do
    pogo wait
    set_partition "$ordinal"
    await_voter "$ordinal"
done
pogo wait
