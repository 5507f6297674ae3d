"""A real Kubernetes control plane on loopback. Its hosts and volumes are only API objects."""

import contextlib
import http.client
import http.server
import json
import secrets
import ssl
import subprocess
import tempfile
import threading
from pathlib import Path

from support import attempt, free_port, is_listening, require, run, until

CONTROLLERS = "statefulset,disruption,job,garbagecollector,persistentvolume-binder,horizontalpodautoscaling"


class ControlPlane(contextlib.ExitStack):
    def start(self):
        require("helm", "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "openssl")
        self.dir = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.port, self.token = free_port(), secrets.token_hex()
        clients, peers = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        self.spawn("etcd", "--data-dir", self.dir / "etcd", "--unsafe-no-fsync",
                   "--listen-client-urls", clients, "--advertise-client-urls", clients, "--listen-peer-urls", peers)
        self.key, self.certificate, self.config = self.dir / "key", self.dir / "certificate", self.dir / "config"
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=test",
            "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", self.key, "-out", self.certificate)
        (self.dir / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        self.spawn("kube-apiserver", "--etcd-servers", clients, "--bind-address=127.0.0.1",
                   "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--secure-port", self.port,
                   "--tls-cert-file", self.certificate, "--tls-private-key-file", self.key,
                   "--token-auth-file", self.dir / "tokens", "--service-account-issuer=test",
                   "--service-account-key-file", self.key, "--service-account-signing-key-file", self.key,
                   "--service-cluster-ip-range=10.96.0.0/24",
                   "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition")
        server = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": str(self.certificate)}
        self.config.touch(0o600)
        self.config.write_text(json.dumps({
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }))
        self.context = ssl.create_default_context(cafile=self.certificate)
        until("the API server", lambda: is_listening(self.port) and self.request("GET", "/readyz")[0] == 200, 0.5)
        common = ("--kubeconfig", self.config, "--leader-elect=false", "--secure-port=0")
        self.spawn("kube-scheduler", *common)
        self.spawn("kube-controller-manager", *common, f"--controllers={CONTROLLERS}",
                   "--horizontal-pod-autoscaler-sync-period=500ms",
                   "--horizontal-pod-autoscaler-downscale-stabilization=0s",
                   "--horizontal-pod-autoscaler-cpu-initialization-period=0s")
        self.api("POST", "/apis/storage.k8s.io/v1/storageclasses", {
            "metadata": {"name": "standard", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
            "provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": True,
        })

    def spawn(self, *words):
        with open(self.dir / f"{words[0]}.log", "a") as log:
            process = subprocess.Popen([str(word) for word in words], stdout=log, stderr=log)
        self.callback(process.wait)
        self.callback(process.kill)

    def request(self, method, path, body=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", self.port, context=self.context)) as server:
            server.request(method, path, body and json.dumps(body),
                           {"Authorization": f"Bearer {self.token}", "Content-Type": kind})
            response = server.getresponse()
            return response.status, response.read()

    def api(self, method, path, body=None):
        status, text = self.request(method, path, body)
        assert status < 300, text
        return json.loads(text)

    def helm(self, namespace, *words):
        return attempt("helm", *words, "--kubeconfig", self.config, "-n", namespace)

    def add_namespace(self, name):
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.api("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})

    def add_host(self, pool, number, size=1, zone=None):
        """Adds a host with the label `pool`, and `size` times 16 CPUs and 32 GiB."""
        name = f"{pool}-{number}"
        labels = {"pool": pool, "kubernetes.io/hostname": name}
        if zone:
            labels["topology.kubernetes.io/zone"] = zone
        resources = {"cpu": str(16 * size), "memory": f"{32 * size}Gi", "pods": "110"}
        self.api("POST", "/api/v1/nodes", {
            "metadata": {"name": name, "labels": labels}, "status": {"capacity": resources, "allocatable": resources},
        })

    def add_volume(self, namespace, claim, size):
        self.api("POST", "/api/v1/persistentvolumes", {"metadata": {"name": f"{namespace}-{claim}"}, "spec": {
            "capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"], "storageClassName": "standard",
            "claimRef": {"namespace": namespace, "name": claim}, "csi": {"driver": "test", "volumeHandle": claim},
        }})

    @contextlib.contextmanager
    def metrics_server(self, usage):
        """Serves the metrics API. `usage()` returns the CPU use of pods by their names."""
        version = "metrics.k8s.io/v1beta1"

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                if self.path == f"/apis/{version}":
                    body = {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": version, "resources": [
                        {"name": "pods", "namespaced": True, "kind": "PodMetrics", "verbs": ["list"]}]}
                elif "/pods" in self.path:
                    body = {"kind": "PodMetricsList", "apiVersion": version, "items": [
                        {"metadata": {"name": pod}, "timestamp": "2100-01-01T00:00:00Z", "window": "1s",
                         "containers": [{"name": "crabcache", "usage": {"cpu": cpu}}]}
                        for pod, cpu in usage().items()]}
                else:
                    return self.send_error(404)
                self.send_response(200)
                self.send_header("Content-Type", "application/json")
                self.end_headers()
                return self.wfile.write(json.dumps(body).encode())

            def log_message(self, *_):
                pass

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.certificate, self.key)
        services, name = "/apis/apiregistration.k8s.io/v1/apiservices", "v1beta1.metrics.k8s.io"
        with contextlib.ExitStack() as stack:
            server = stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler))
            server.socket = tls.wrap_socket(server.socket, server_side=True)
            threading.Thread(target=server.serve_forever).start()
            stack.callback(server.shutdown)
            self.api("POST", "/api/v1/namespaces/default/services", {
                "metadata": {"name": "metrics"}, "spec": {"type": "ExternalName", "externalName": "localhost"}})
            self.api("POST", services, {"metadata": {"name": name}, "spec": {
                "group": "metrics.k8s.io", "version": "v1beta1", "insecureSkipTLSVerify": True,
                "groupPriorityMinimum": 100, "versionPriority": 100,
                "service": {"namespace": "default", "name": "metrics", "port": server.server_port},
            }})
            stack.callback(self.api, "DELETE", f"{services}/{name}")
            until("the metrics API", lambda: self.request("GET", f"/apis/{version}")[0] == 200)
            yield
