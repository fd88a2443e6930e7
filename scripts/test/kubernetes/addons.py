"""Replaces CoreDNS and a volume provisioner in the private cluster.

usage: addons.py API_SERVER_ADDRESS DNSMASQ_PID, in the directory of the cluster
"""

import http.client
import json
import os
import signal
import ssl
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Resource = dict[str, Any]


class Api:
    def __init__(self, address: str) -> None:
        tls = ssl.create_default_context(cafile="tls.crt")
        token = Path("tokens.csv").read_text().split(",")[0]
        self.connection = http.client.HTTPSConnection(address, 6443, context=tls)
        self.headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

    def items(self, path: str) -> list[Resource]:
        self.connection.request("GET", f"{path}?resourceVersion=0", headers=self.headers)
        return list(json.load(self.connection.getresponse()).get("items", []))

    def create(self, path: str, resource: Resource) -> None:
        self.connection.request("POST", path, json.dumps(resource), self.headers)
        self.connection.getresponse().read()


def host_lines(api: Api) -> Iterator[str]:
    """Yields the address of each Service, or those of its pods if it is headless."""
    for service in api.items("/api/v1/services"):
        address, metadata = service["spec"]["clusterIP"], service["metadata"]
        if address != "None":
            yield f"{address} {metadata['name']}.{metadata['namespace']}.svc.cluster.local\n"

    for endpoints in api.items("/apis/discovery.k8s.io/v1/endpointslices"):
        labels, namespace = endpoints["metadata"]["labels"], endpoints["metadata"]["namespace"]
        name = labels["kubernetes.io/service-name"]
        for endpoint in endpoints["endpoints"] or []:
            if "service.kubernetes.io/headless" in labels and endpoint["conditions"]["ready"]:
                yield f"{endpoint['addresses'][0]} {name}.{namespace}.svc.cluster.local\n"


def provision(api: Api, claim: Resource) -> None:
    metadata = claim["metadata"]
    path = Path("volumes", f"{metadata['name']}-{metadata['uid'][:8]}").absolute()
    path.mkdir(exist_ok=True)

    any_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    spec = {
        "capacity": claim["spec"]["resources"]["requests"],
        "accessModes": claim["spec"]["accessModes"],
        "local": {"path": str(path)},
        "claimRef": {key: metadata[key] for key in ("name", "namespace", "uid")},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
    }
    api.create("/api/v1/persistentvolumes", {"metadata": {"name": path.name}, "spec": spec})


def main() -> None:
    api, dnsmasq = Api(sys.argv[1]), int(sys.argv[2])
    published = ""
    while True:
        hosts = "".join(sorted(host_lines(api)))
        if hosts != published:
            Path("hosts").write_text(hosts)
            os.kill(dnsmasq, signal.SIGHUP)
            published = hosts

        for claim in api.items("/api/v1/persistentvolumeclaims"):
            if claim["status"]["phase"] == "Pending":
                provision(api, claim)
        time.sleep(1)


if __name__ == "__main__":
    main()
