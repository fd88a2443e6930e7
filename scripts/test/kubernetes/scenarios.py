"""Deploys, updates and disrupts the manifests in `packaging`."""

import json
import time

from namespace import TIMEOUT, Namespace, eventually

VOTERS = "statefulset/tenants-voters"
DEPLOYMENT = "deployment/tenants"
UPDATE_VOTERS = "packaging/embedded/update-voters.sh"


def agents(namespace: Namespace) -> None:
    create_secret(namespace, "pogo")
    namespace.run("kubectl apply --filename packaging/kubernetes.yaml")
    namespace.await_rollout("statefulset/pogo")
    namespace.run("kubectl exec pogo-0 -- /pogo start worker --kind idle --wait 60s")

    namespace.run("kubectl rollout restart statefulset/pogo")
    namespace.await_rollout("statefulset/pogo")

    namespace.run("kubectl exec pogo-1 -- /pogo wait")
    status = json.loads(namespace.run("kubectl exec pogo-1 -- /pogo status --json"))
    assert (status["members"], status["children"]) == ({"active": 3}, {"running": 1}), status


def gossip(namespace: Namespace) -> None:
    create_secret(namespace, "tenants")
    start_and_scale(namespace, "gossip.yaml", pods=6)

    with namespace.step("update"):
        share_processes(namespace, VOTERS)
        namespace.run(f"kubectl rollout restart {DEPLOYMENT}; {UPDATE_VOTERS}")
        namespace.await_rollout(DEPLOYMENT)
        namespace.await_pods(6)

    kill_container(namespace, "tenants-voters-0", pods=6)

    with namespace.step("broken release"):
        namespace.run(f"kubectl set image {VOTERS} tenants=tenants:broken")
        assert namespace.attempt(f"TIMEOUT=45s {UPDATE_VOTERS}").returncode != 0, "the broken release passed"
        check_halted(namespace, replace=["tenants-voters-0", "tenants-voters-1"], good_pods=5)

    with namespace.step("rollback"):
        namespace.run(f"kubectl rollout undo {VOTERS}; kubectl delete pod tenants-voters-2; {UPDATE_VOTERS}")
        await_healthy(namespace, pods=6)

    with namespace.step("evictions"):
        assert evict(namespace, "tenants-voters-0") == ""
        assert "disruption budget" in evict(namespace, "tenants-voters-1")
        namespace.run(f"kubectl wait --for=condition=Ready=false pod/tenants-voters-0 {TIMEOUT}")
        await_healthy(namespace, pods=6)

    with namespace.step("lost disk"):
        namespace.run("kubectl delete pvc/data-tenants-voters-1 pod/tenants-voters-1")
        await_healthy(namespace, pods=6)
        assert "3 of 3 usable" in namespace.run("pogo status")

    restart_all_and_back_up(namespace, pods=6)


def postgres(namespace: Namespace) -> None:
    start_database(namespace)
    create_secret(namespace, "tenants", '--from-file="$FILES/ca.pem" --from-file="$FILES/password"')
    start_and_scale(namespace, "store.yaml", pods=3)

    with namespace.step("update"):
        share_processes(namespace, DEPLOYMENT)
        namespace.await_rollout(DEPLOYMENT)
        namespace.await_pods(3)

    with namespace.step("database outage", calls_may_fail=True):
        check_ready_during_outage(namespace)

    with namespace.step("broken release"):
        namespace.run(f"kubectl set image {DEPLOYMENT} tenants=tenants:broken")
        check_halted(namespace, replace=list(namespace.pods("tenants:local")), good_pods=3)

    with namespace.step("rollback"):
        namespace.run(f"kubectl rollout undo {DEPLOYMENT}")
        await_healthy(namespace, pods=3)

    kill_container(namespace, min(namespace.pods("tenants:local")), pods=3)

    with namespace.step("crash", calls_may_fail=True):
        pod = max(namespace.pods("tenants:local"))
        signal_service(namespace, pod, "STOP")
        namespace.run(f"kubectl delete pod {pod} --grace-period=1")
        namespace.await_success(f"pogo members | grep {pod} | grep -i failed")
        namespace.await_pods(3)

    # The crashed pod never returns under its name. The Service selects any member, and none may still miss it.
    namespace.await_success("for attempt in {1..10}; do pogo status; done")
    restart_all_and_back_up(namespace, pods=3)


def create_secret(namespace: Namespace, name: str, options: str = "") -> None:
    namespace.run(f"""
        "$POGO" keygen --out "$FILES/key"
        kubectl create secret generic {name} --from-file="$FILES/key" --from-literal=token="$(openssl rand -hex 24)" {options}""")


def start_database(namespace: Namespace) -> None:
    namespace.run("""
        cd "$FILES"
        certificate() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@"; }
        certificate -subj /CN=ca -keyout ca.key -out ca.pem
        certificate -subj /CN=postgres -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key \\
            -addext subjectAltName=DNS:postgres -addext basicConstraints=CA:FALSE
        openssl rand -hex 16 >password
        kubectl create secret generic postgres --from-file=server.pem --from-file=server.key --from-file=password""")
    namespace.start_fixture("postgres")

    namespace.await_success("kubectl exec postgres -- psql postgres --command 'CREATE DATABASE tenants'")
    namespace.run('"$POGO" schema --cluster pogo | kubectl exec --stdin postgres -- psql --set ON_ERROR_STOP=1')


def start_and_scale(namespace: Namespace, manifest: str, pods: int) -> None:
    with namespace.step("first start", calls_may_fail=True):
        namespace.run(f"kubectl apply --filename packaging/embedded/{manifest}")
        namespace.start_fixture("caller")
        namespace.start_fixture("operator")
        await_healthy(namespace, pods)

    with namespace.step("scaling"):
        for added in (2, 0):
            namespace.run(f"kubectl scale {DEPLOYMENT} --replicas={3 + added}")
            await_healthy(namespace, pods + added)


def share_processes(namespace: Namespace, workload: str) -> None:
    """Begins an update after which the service is no longer process 1, so that a command in its pod can freeze or kill it."""
    patch = json.dumps({"spec": {"template": {"spec": {"shareProcessNamespace": True}}}})
    namespace.run(f"kubectl patch {workload} --patch '{patch}'")


def signal_service(namespace: Namespace, pod: str, signal: str) -> None:
    script = f'cd /proc; for id in [0-9]*; do if [[ $(<$id/comm) == tenants ]]; then kill -{signal} "$id"; fi; done'
    # The command may end together with its container.
    namespace.attempt(f"kubectl exec --stdin {pod} -- bash", stdin=script)


def kill_container(namespace: Namespace, pod: str, pods: int) -> None:
    """Checks that another pod gets the proof of death through the cluster's network."""
    with namespace.step("killed container", calls_may_fail=True):
        signal_service(namespace, pod, "KILL")

        peers = " ".join(peer for peer in namespace.pods("tenants:local") if peer != pod)
        logs = f'for peer in {peers}; do kubectl logs "$peer"; done'
        namespace.await_success(f"{logs} | grep 'kernel has proved' | grep {pod}")
        await_healthy(namespace, pods)


def await_healthy(namespace: Namespace, pods: int) -> None:
    eventually("the broken release is gone", lambda: not namespace.pods("tenants:broken"))
    namespace.await_pods(pods)
    namespace.await_success("pogo wait; pogo status")


def check_halted(namespace: Namespace, replace: list[str], good_pods: int) -> None:
    """Checks that the broken release keeps its one unready pod, even if the old pods are replaced."""
    eventually("the status reports the release", lambda: "rejecting" in namespace.attempt("pogo status").stdout)

    for pod in replace:
        namespace.run(f"kubectl delete pod {pod}")
        namespace.await_pods(good_pods)

    # This outlasts minReadySeconds.
    end = time.monotonic() + 35
    while time.monotonic() < end:
        broken = namespace.pods("tenants:broken")
        assert list(broken.values()) == [False], f"the rollout has resumed: {broken}"
        time.sleep(3)


def check_ready_during_outage(namespace: Namespace) -> None:
    """Stops PostgreSQL while the newest pod is still on trial. No pod may become unready, and no rollback may be advised."""
    before = ready_conditions(namespace)
    assert [condition["status"] for condition in before.values()] == ["True"] * 3, before

    namespace.run("kubectl exec --stdin postgres -- sh", stdin='read -r id <data/postmaster.pid; kill -INT "$id"')
    namespace.run(f"kubectl wait --for=condition=Ready=false pod/postgres {TIMEOUT}")

    # This covers the outage, and the minute after it in which the workers count as recently failed.
    end = time.monotonic() + 100
    while time.monotonic() < end:
        status = namespace.attempt("pogo status").stdout
        assert "rejecting" not in status and "failing-list" not in status, status
        time.sleep(3)

    after = ready_conditions(namespace)
    assert after == before, f"the outage has made a pod unready: {before} became {after}"
    await_healthy(namespace, pods=3)


def ready_conditions(namespace: Namespace) -> dict[str, dict[str, str]]:
    """Returns the condition `Ready` of each member's pod. It includes the time of its last change."""
    pods = json.loads(namespace.run("kubectl get pods --selector app=tenants,role=member --output json"))["items"]
    return {
        pod["metadata"]["name"]: condition
        for pod in pods
        for condition in pod["status"]["conditions"]
        if condition["type"] == "Ready"
    }


def evict(namespace: Namespace, pod: str) -> str:
    """Returns the error, which is empty if Kubernetes accepts the eviction."""
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    path = f"/api/v1/namespaces/{namespace.name}/pods/{pod}/eviction"
    return namespace.attempt(f"kubectl create --raw {path} --filename -", stdin=json.dumps(eviction)).stderr


def restart_all_and_back_up(namespace: Namespace, pods: int) -> None:
    with namespace.step("restart of all pods", calls_may_fail=True):
        namespace.run("kubectl delete pods --selector app=tenants")
        await_healthy(namespace, pods)

    with namespace.step("backups"):
        namespace.run("kubectl apply --filename packaging/embedded/backup.yaml")
        for job in ("first", "second"):
            namespace.run(f"kubectl create job {job} --from cronjob/tenants-backup")
            namespace.run(f"kubectl wait --for=condition=Complete job/{job} {TIMEOUT}")
            output = namespace.run(f"kubectl logs job/{job}")
            assert "exact" in output and "not exact" not in output, output

        namespace.start_fixture("backups")
        modes = namespace.run("kubectl exec backups -- sh -c 'stat --format %a /backups/{first,second}*.snapshot'")
        assert modes.split() == ["600", "600"], f"other users can read a snapshot: {modes}"
