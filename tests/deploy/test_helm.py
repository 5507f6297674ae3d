"""The chart against a real API server and StatefulSet controller, with its pods as containers."""

import contextlib
import http.client
import json
import os
import secrets
import ssl
import threading

import redis
from kubelet import Kubelet
from redis.backoff import NoBackoff
from redis.retry import Retry
from support import (
    ROOT,
    STEADY,
    Case,
    attempt,
    free_port,
    image,
    is_listening,
    require,
    require_that,
    run,
    until,
)

CHART = ROOT / "config/helm"
KEYS = 200_000


class Templates(Case):
    def test_values_files_are_valid(self):
        require("helm")
        run(CHART / "update-files", "--check")
        for name in ("dev", "staging", "prod"):
            run("helm", "lint", "--strict", CHART, "-f", CHART / f"values-{name}.yaml")
        text = run("helm", "template", "a", CHART, "-n", "b", "--api-versions", "monitoring.coreos.com/v1")
        for expected in ("kind: ServiceMonitor", 'up{job="b/a-crabcache"}', "{{ $labels.instance }}"):
            self.assertIn(expected, text)
        self.assertIn("require_zone = true", run("helm", "template", CHART, "--set", "requireZone=true"))

    def test_backup_values_reach_the_job_and_the_alert(self):
        require("helm")
        template = ("helm", "template", "a", CHART, "-n", "b", "--api-versions", "monitoring.coreos.com/v1", "--set")
        # `--reuse-values` gives an older release no defaults.
        self.assertNotIn("CronJob", run(*template, "backup=null"))
        values = "backup.enabled=true,backup.maxAgeHours=3,backup.existingClaim=mine,backup.upload.image=rclone"
        text = " ".join(run(*template, values).split())
        for expected in ('redis_uptime_in_seconds{job="b/a-crabcache"})) > 3 * 3600', 'claimName: "mine"',
                         "initContainers: - name: backup", 'containers: - {"image":"rclone","name":"upload"'):
            self.assertIn(expected, text)
        self.assertNotIn("kind: PersistentVolumeClaim", text)

    def test_wrong_values_are_explained(self):
        require("helm")
        for value, message in {
            "replicas=2": "at least 3",
            "replicas=0": "minimum",
            "replica=3": "'replica' not allowed",
            "replicationFactor=4": "cannot exceed",
            "backup.keep=0": "/backup/keep",
            "backup.schedule=daily": "/backup/schedule",
            "backup.upload.name=a": "needs an image",
            "memory=4GB": "/memory",
            "memory=8Gi": "three times",
            "persistence.enabled=false": "walPolicy must be none",
            "config.memory.polcy=x": "config.memory.polcy is unknown",
            "config.server.port=1": "managed by the chart",
        }.items():
            done = attempt("helm", "template", CHART, "--set", value)
            self.assertNotEqual(done.returncode, 0, value)
            self.assertIn(message, done.stderr)


class Installed(Case):
    def setUp(self):
        super().setUp()
        require("helm", "etcd", "kube-apiserver", "kube-controller-manager", "openssl")
        require_that(os.geteuid() == 0, "root, for the volumes")
        self.image, self.port, self.token = image(), free_port(), secrets.token_hex()
        clients, peers = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        self.spawn("etcd", "etcd", "--data-dir", self.dir / "etcd", "--unsafe-no-fsync",
                   "--listen-client-urls", clients, "--advertise-client-urls", clients, "--listen-peer-urls", peers)
        key, self.certificate, self.config = self.dir / "key", self.dir / "certificate", self.dir / "config"
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=test",
            "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", self.certificate)
        (self.dir / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        self.spawn("api", "kube-apiserver", "--etcd-servers", clients, "--bind-address=127.0.0.1",
                   "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--secure-port", self.port,
                   "--tls-cert-file", self.certificate, "--tls-private-key-file", key,
                   "--token-auth-file", self.dir / "tokens", "--service-account-issuer=test",
                   "--service-account-key-file", key, "--service-account-signing-key-file", key,
                   "--service-cluster-ip-range=10.96.0.0/24", "--disable-admission-plugins=ServiceAccount")
        server = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": str(self.certificate)}
        self.config.write_text(json.dumps({
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }))
        self.context = ssl.create_default_context(cafile=self.certificate)
        until("the API server", lambda: is_listening(self.port) and self.request("GET", "/readyz")[0] == 200, 0.5)
        self.spawn("controllers", "kube-controller-manager", "--kubeconfig", self.config, "--leader-elect=false",
                   "--secure-port=0", "--controllers=statefulset,disruption")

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

    @contextlib.contextmanager
    def release(self, name, *values):
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.api("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        self.name, self.values, self.login = name, values, {}
        with contextlib.closing(Kubelet(self.api, name, self.dir)) as self.kubelet:
            try:
                self.upgrade()
                if name != "dev":
                    self.login = {
                        "password": self.kubelet.data("secrets", "crabcache-auth")["token"], "ssl": True,
                        "ssl_ca_data": self.kubelet.data("secrets", "crabcache-tls")["ca.crt"],
                        # Pods are reached by address. Commands in the pods check the names.
                        "ssl_check_hostname": False,
                    }
                self.operate(*STEADY, "resync_rate=0", "moves_max=128")
                yield
            except BaseException:
                print(self.kubelet.logs())
                raise

    def upgrade(self, *values):
        values = (f"image.tag={self.image.split(':')[1]}", "minReadySeconds=0", *self.values, *values)
        run("helm", "upgrade", "--install", "crabcache", CHART, "--kubeconfig", self.config, "-n", self.name,
            "-f", CHART / f"values-{self.name}.yaml", "--set", ",".join(values))
        self.settle()

    def stateful_set(self):
        return f"/apis/apps/v1/namespaces/{self.name}/statefulsets/crabcache"

    def scale(self, replicas):
        self.api("PATCH", self.stateful_set() + "/scale", {"spec": {"replicas": replicas}})
        self.settle()

    def operate(self, *words):
        until(words, lambda: self.kubelet.running()[0].crabcache("cluster", *words).returncode == 0, 1)

    def settle(self):
        """Waits until the rollout has ended and the cluster is balanced over exactly the pods."""
        def is_settled():
            pods, found = self.kubelet.ready(), self.api("GET", self.stateful_set())
            status, wanted = found["status"], found["spec"]["replicas"]
            counts = {len(pods), *(status.get(name) for name in ("replicas", "updatedReplicas", "readyReplicas"))}
            if counts != {wanted} or status["observedGeneration"] != found["metadata"]["generation"]:
                return False
            cluster = json.loads(pods[0].crabcache("cluster", "status", "--json").stdout)
            shares = [node["primaries"] for node in cluster["nodes"]]
            is_whole = cluster["groups"]["under_replicated"] == cluster["groups"]["moving"] == 0
            return is_whole and len(shares) == wanted and max(shares) - min(shares) <= 1
        until("the rollout", is_settled, 1)

    def connect(self, port, pod=None, **options):
        address = (pod or until("a ready pod", self.kubelet.ready)[0]).address
        return redis.Redis(address, port, socket_timeout=30, socket_connect_timeout=2, decode_responses=True,
                           retry=Retry(NoBackoff(), 0), **{**self.login, **options})

    @contextlib.contextmanager
    def load(self):
        """Writes throughout the block, and then checks every acknowledged key."""
        names, done = [f"key:{number}" for number in range(KEYS)], threading.Event()
        with self.connect(7201) as client, self.connect(7401) as queue:
            for first in range(0, KEYS, 2000):
                client.mset({name: name for name in names[first:first + 2000]})
            queue.rpush("jobs", "a", "b")

        def write():
            while not done.wait(0.1):
                with contextlib.suppress(redis.RedisError), self.connect(7201) as client:
                    while not done.wait(0.005):
                        name = f"key:{len(names)}"
                        client.set(name, name)
                        names.append(name)

        writer = threading.Thread(target=write)
        writer.start()
        try:
            yield
        finally:
            done.set()
            writer.join()
        self.assertGreater(len(names), KEYS + 100)
        with self.connect(7201) as client, self.connect(26379, protocol=2) as sentinel:
            found = {value for at in range(0, len(names), 2000) for value in client.mget(names[at:at + 2000])}
            self.assertEqual([name for name in names if name not in found][:20], [])
            host, port = sentinel.execute_command("SENTINEL", "get-master-addr-by-name", "mymaster")
        (primary,) = (pod for pod in self.kubelet.ready() if pod.host == host)
        with self.connect(int(port), primary) as queue:
            self.assertEqual(queue.lrange("jobs", 0, -1), ["a", "b"])

    def roll(self):
        before = {pod.address for pod in self.kubelet.running()}
        self.upgrade("config.slowlog.max_len=99")
        self.assertFalse(before & {pod.address for pod in self.kubelet.running()})

    def check_scheduled_backup(self):
        job = self.api("GET", f"/apis/batch/v1/namespaces/{self.name}/cronjobs/crabcache-backup")
        pod = job["spec"]["jobTemplate"]["spec"]["template"]
        # The namespace admits only pods that meet the restricted standard.
        self.api("POST", f"{self.kubelet.base}/pods?dryRun=All", {**pod, "metadata": {"name": "job"}})
        self.assertIn("2 users, cluster settings", self.kubelet.run_job(pod, "crabcache"))
        self.assertIn("deleted /backups/", self.kubelet.run_job(pod, "crabcache"))
        (backup,) = (self.dir / "crabcache-backups").iterdir()
        restore = f"docker exec -i {self.kubelet.ready()[0].uid} /crabcache import - --users --settings"
        self.assertIn("users restored: 2", run("sh", "-c", f"{restore} --match key:1 < '{backup}'"))

    def refusal(self):
        return until("a refused pod", lambda: [pod.init_error for pod in self.kubelet.running() if pod.init_error])[0]

    def test_dev_grows_only_through_helm(self):
        keys = {f"key:{number}": str(number) for number in range(2000)}
        upgrade = ("helm", "upgrade", "crabcache", CHART, "--kubeconfig", self.config, "-n", "dev", "--reuse-values")
        with self.release("dev"):
            with self.connect(7201) as client, self.connect(7401) as queue:
                client.mset(keys)
                self.assertEqual(queue.incr("a"), 1)
            self.api("PATCH", self.stateful_set() + "/scale", {"spec": {"replicas": 3}})
            self.assertIn("instead of `kubectl scale`", self.refusal())
            run(*upgrade, "--set", "replicas=3,replicationFactor=2", "--wait")
            self.operate("config", "set", "replication_factor=2")
            self.settle()
            with self.connect(7201) as client, self.connect(7401) as queue:
                self.assertEqual(client.mget(keys), list(keys.values()))
                self.assertEqual(queue.incr("a"), 2)

    def test_diskless_staging(self):
        diskless = ("persistence.enabled=false", "persistence.walPolicy=none", "goneAfter=10s")
        with self.release("staging", *diskless), self.load():
            self.roll()
            for replicas in (5, 3, 4):
                self.scale(replicas)

    def test_prod(self):
        with self.release("prod", "goneAfter=10s", "backup.enabled=true", "backup.keep=1"), self.load():
            password = self.kubelet.data("secrets", "crabcache-auth")["user-app"]
            self.roll()
            # Node 4 returns with the volume that it had when it was removed.
            for replicas in (5, 3, 4):
                self.scale(replicas)
            with self.connect(7201, username="app", password=password) as client:
                self.assertEqual(client.get("key:1"), "key:1")
                self.assertRaises(redis.exceptions.NoPermissionError, client.flushall)
            backup = self.kubelet.ready()[0].crabcache("backup", "--cluster", "--to", "/data/backup.crab")
            self.assertEqual(backup.returncode, 0, backup.stderr)
            self.check_scheduled_backup()
            budget = "/apis/policy/v1/namespaces/prod/poddisruptionbudgets/crabcache"
            until("the budget", lambda: self.api("GET", budget)["status"]["disruptionsAllowed"] == 1)
