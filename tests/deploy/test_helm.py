"""The chart against a real control plane, which all tests here share."""

import base64
import contextlib
import json
import os
import re
import socket
import threading
import time
import unittest
from collections import Counter

import redis
from control_plane import ControlPlane
from kubelet import Kubelet, Network
from redis.backoff import NoBackoff
from redis.retry import Retry
from support import (
    BINARY,
    PATIENCE,
    ROOT,
    STEADY,
    Case,
    attempt,
    documented,
    image,
    require,
    require_that,
    run,
    until,
)

CHART = ROOT / "config/helm"
# The oldest chart from which a release can be upgraded.
PREVIOUS = "8782606"
KEYS = 200_000
PLANE = ControlPlane()


def setUpModule():
    unittest.enterModuleContext(PLANE).start()


def values_for_containers():
    """Values for the test image, with fast moves and timeouts that tolerate a busy machine."""
    settings = (f"clusterSettings.{pair}" for pair in (*STEADY[2:], "resync_rate=0", "moves_max=128"))
    return (f"image.tag={image().split(':')[1]}", "minReadySeconds=0", *settings)


class Release(Case):
    """The release `crabcache`, in a namespace and on hosts of its own."""

    def prepare(self, name, hosts=({}, {}, {})):
        self.name, self.base = name, f"/api/v1/namespaces/{name}"
        self.path = f"/apis/apps/v1/namespaces/{name}/statefulsets/crabcache"
        PLANE.add_namespace(name)
        for number, host in enumerate(hosts):
            PLANE.add_host(name, number, **host)

    def add_volumes(self, size, numbers):
        for number in numbers:
            PLANE.add_volume(self.name, f"data-crabcache-{number}", size)

    def helm(self, *words):
        done = PLANE.helm(self.name, *words)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def install(self, *options, chart=CHART):
        return self.helm("upgrade", "--install", "crabcache", chart, f"--set=nodeSelector.pool={self.name}", *options)

    def follow(self, containing, *options, without=None):
        """Runs a `helm upgrade` of the documentation."""
        words = documented("docs/operate/kubernetes.md", "helm upgrade", containing)[1:]
        return self.helm(*(CHART if word == "config/helm" else word for word in words if word != without), *options)

    def items(self, kind):
        return {item["metadata"]["name"]: item for item in PLANE.api("GET", f"{self.base}/{kind}")["items"]}

    def assert_refused(self, values, message):
        """Helm stores a revision before it applies anything, even if that then fails."""
        before = self.items("secrets").keys()
        done = PLANE.helm(self.name, "upgrade", "crabcache", CHART, "--reuse-values", "--set", values)
        self.assertIn(message, done.stderr)
        self.assertEqual(self.items("secrets").keys(), before)

    def stateful_set(self):
        return PLANE.api("GET", self.path)

    def scale(self, replicas):
        PLANE.api("PATCH", f"{self.path}/scale", {"spec": {"replicas": replicas}})


class Objects(Release):
    """What the scheduler and the controllers do with the chart. No container runs."""

    DISKLESS = "--set=persistence.enabled=false,persistence.walPolicy=none"
    PROD = ("-f", CHART / "values-prod.yaml")

    def scheduled(self, count):
        def pods():
            found = [pod for pod in self.items("pods").values() if "nodeName" in pod["spec"]]
            return len(found) == count and found
        return until(f"{count} scheduled pods", pods)

    def hosts(self, count):
        return Counter(pod["spec"]["nodeName"] for pod in self.scheduled(count))

    def run_pods(self):
        """Does the kubelet's part at once: reports new pods as ready, and ends deleted ones."""
        pods = self.items("pods")
        for name, pod in pods.items():
            if "deletionTimestamp" in pod["metadata"]:
                PLANE.request("DELETE", f"{self.base}/pods/{name}?gracePeriodSeconds=0")
            elif "nodeName" in pod["spec"] and pod["status"]["phase"] == "Pending":
                time = pod["metadata"]["creationTimestamp"]
                ready = {"type": "Ready", "status": "True", "lastTransitionTime": time}
                status = {"phase": "Running", "startTime": time, "conditions": [ready]}
                PLANE.request("PATCH", f"{self.base}/pods/{name}/status", {"status": status})
        return pods

    def limits(self):
        """The memory limit of each pod, with the max_memory that it would read at a restart."""
        maps, limits = self.items("configmaps"), []
        for pod in self.items("pods").values():
            (name,) = (volume["configMap"]["name"] for volume in pod["spec"]["volumes"] if volume["name"] == "config")
            setting = maps[name]["data"]["crabcache.toml"].split('max_memory = "')[1].split('"')[0]
            limits.append((pod["spec"]["containers"][0]["resources"]["limits"]["memory"], setting))
        return limits

    def test_pods_spread_over_hosts_without_zones(self):
        # By free resources alone, the large host would get all pods.
        self.prepare("unzoned", ({"size": 20}, {}, {}))
        self.install(self.DISKLESS, "--set=cpu=4,replicas=6")
        self.assertEqual(list(self.hosts(6).values()), [2, 2, 2])

    def test_prod_spreads_over_zones(self):
        self.prepare("zoned", [{"zone": "a", "size": 20}] * 3 + [{"zone": "b"}, {"zone": "c"}])
        self.install(*self.PROD, self.DISKLESS)
        self.assertLess({"zoned-3", "zoned-4"}, set(self.hosts(3)))

    def test_service_and_volume_values_reach_the_objects(self):
        self.prepare("extras", [{}])
        values = self.dir / "values.json"
        values.write_text(json.dumps({
            "spread": {"hosts": "off", "zones": False}, "monitoring": {"enabled": False}, "ipv6": True,
            "service": {"type": "LoadBalancer", "annotations": {"a": "b"}, "ipFamilyPolicy": "PreferDualStack",
                        "loadBalancerSourceRanges": ["192.0.2.0/24"]},
            "extraPorts": {"memcached": 11211}, "caBundle": {"configMap": "roots", "key": "roots.pem"},
            "extraVolumes": [{"name": "acl", "secret": {"secretName": "acl"}}],
            "extraVolumeMounts": [{"name": "acl", "mountPath": "/acl"}], "backup": {"enabled": True},
        }))
        self.assertIn("11211  memcached", self.install("-f", values, self.DISKLESS))
        service = self.items("services")["crabcache"]
        self.assertEqual(service["metadata"]["annotations"]["a"], "b")
        for field in ("type", "ipFamilyPolicy", "loadBalancerSourceRanges"):
            self.assertEqual(service["spec"][field], json.loads(values.read_text())["service"][field])
        self.assertIn((11211, "memcached"), [(port["port"], port["targetPort"]) for port in service["spec"]["ports"]])
        policy = PLANE.api("GET", f"/apis/networking.k8s.io/v1/namespaces/{self.name}/networkpolicies/crabcache")
        self.assertIn({"port": 11211, "protocol": "TCP"}, policy["spec"]["ingress"][-2]["ports"])
        pod = self.scheduled(3)[0]["spec"]
        self.assertFalse(pod.keys() & {"affinity", "topologySpreadConstraints"})
        (node,) = pod["containers"]
        self.assertEqual((node["lifecycle"]["preStop"], pod["terminationGracePeriodSeconds"]),
                         ({"sleep": {"seconds": 5}}, 305))
        self.assertIn({"name": "memcached", "containerPort": 11211, "protocol": "TCP"}, node["ports"])
        self.assertIn({"name": "SSL_CERT_FILE", "value": "/ca-bundle/ca.crt"}, node["env"])
        volumes = {volume["name"]: volume for volume in pod["volumes"]}
        mounts = {mount["mountPath"]: volumes[mount["name"]] for mount in node["volumeMounts"]}
        self.assertEqual(mounts["/ca-bundle"]["configMap"]["items"], [{"key": "roots.pem", "path": "ca.crt"}])
        self.assertEqual(mounts["/acl"]["secret"]["secretName"], "acl")
        self.assert_refused("backup.size=10Gi", "must stay at least 20Gi")
        self.assert_refused("backup.storageClass=fast", "storageClass cannot be changed")

    def test_previous_release_is_upgraded_and_grows(self):
        self.prepare("growing", [{"zone": zone} for zone in "abc"])
        self.add_volumes("12Gi", (1, 2, 3))
        run("git", "-C", ROOT, "archive", "-o", self.dir / "chart.tar", PREVIOUS, "config/helm")
        run("tar", "-xf", self.dir / "chart.tar", "-C", self.dir)
        previous = self.dir / "config/helm"
        self.install("-f", previous / "values-prod.yaml", "--set=minReadySeconds=0", chart=previous)
        pods = {pod["metadata"]["uid"] for pod in self.scheduled(3)}

        self.assert_refused("memory=5Gi", "three times")
        self.assert_refused("persistence.size=24Gi", "--cascade=orphan")
        self.assert_refused("memory=2Gi,persistence.size=6Gi", "must stay at least 12Gi")
        self.assert_refused("persistence.storageClass=fast", "storageClass cannot be changed")
        self.assert_refused("persistence.enabled=false,persistence.walPolicy=none", "enabled cannot be changed")
        notes = self.helm("upgrade", "crabcache", CHART, "--reuse-values", "--set=memory=2Gi")
        self.assertIn("ACL SETUSER", notes)
        self.assertEqual(self.limits(), [("4Gi", "3072MiB")] * 3)

        # The documented steps, with the requests that kubectl sends.
        PLANE.api("DELETE", self.path, {"propagationPolicy": "Orphan"})
        until("the StatefulSet's deletion", lambda: PLANE.request("GET", self.path)[0] == 404)
        self.assert_refused("memory=8Gi,persistence.size=24Gi", "data-crabcache-1 is smaller than three times memory")
        patch = json.loads(documented("docs/operate/kubernetes.md", "kubectl patch")[-1])
        for claim in self.items("persistentvolumeclaims"):
            PLANE.api("PATCH", f"{self.base}/persistentvolumeclaims/{claim}", patch)
        self.follow("persistence.size", without="--wait")
        self.assertEqual({pod["metadata"]["uid"] for pod in self.scheduled(3)}, pods)
        self.assertEqual(self.limits(), [("4Gi", "3072MiB")] * 3)
        until("the rollout", lambda: self.run_pods() and self.limits() == [("8Gi", "6144MiB")] * 3)

        self.helm("upgrade", "crabcache", CHART, "--reuse-values", "--set=replicas=4")
        self.assertEqual(len(self.items("configmaps")), 1)
        claim = until("a new claim", lambda: self.items("persistentvolumeclaims").get("data-crabcache-4"))
        self.assertEqual(claim["spec"]["resources"]["requests"]["storage"], "24Gi")

    def test_autoscaler_only_adds_pods_and_upgrades_keep_them(self):
        self.prepare("autoscaled")
        cpu = "900m"

        def status():
            self.run_pods()
            path = f"/apis/autoscaling/v2/namespaces/{self.name}/horizontalpodautoscalers/crabcache"
            return PLANE.api("GET", path)["status"]

        def replicas():
            return self.stateful_set()["spec"]["replicas"]

        with PLANE.metrics_server(lambda: dict.fromkeys(self.items("pods"), cpu)):
            self.install(self.DISKLESS, "--set=minReadySeconds=0,autoscaling.delaySeconds=1")
            self.follow("autoscaling", "--set=autoscaling.maxReplicas=5")
            until("five pods", lambda: status().get("currentReplicas") == 5)
            cpu = "10m"
            until("low CPU use", lambda: any(
                condition["reason"] == "ScaleDownLimit" for condition in status()["conditions"]))
            self.assertEqual(replicas(), 5)
        self.helm("upgrade", "crabcache", CHART, "--reuse-values", "--set=goneAfter=1h")
        self.assertEqual(replicas(), 5)
        self.assert_refused("autoscaling.maxReplicas=4", "below the present 5 pods")
        self.assert_refused("autoscaling.enabled=false", "set replicas to the present 5 pods")
        PLANE.api("DELETE", self.path, {"propagationPolicy": "Orphan"})
        until("the StatefulSet's deletion", lambda: PLANE.request("GET", self.path)[0] == 404)
        self.helm("upgrade", "crabcache", CHART, "--reuse-values")
        self.assertEqual(replicas(), 5)
        self.helm("upgrade", "crabcache", CHART, "--reuse-values", "--set=autoscaling.enabled=false,replicas=5")
        self.assertEqual(replicas(), 5)

    def test_certificate_with_a_chosen_lifetime_is_renewed_by_its_ca(self) -> None:
        def lasts(days: int) -> bool:
            """Whether a client with the first CA accepts the present certificate after that time."""
            (self.dir / "tls.crt").write_bytes(stored("tls.crt"))
            at = int(time.time()) + days * 86400
            return attempt("openssl", "verify", "-attime", at, "-CAfile", "ca.crt", "tls.crt", cwd=self.dir).returncode == 0

        def stored(name: str) -> bytes:
            return base64.b64decode(self.items("secrets")["crabcache-tls"]["data"][name])

        self.prepare("lifetime", hosts=())
        self.install(self.DISKLESS, "--set=tls.enabled=true")
        (self.dir / "ca.crt").write_bytes(stored("ca.crt"))
        self.assertTrue(lasts(3649))
        self.assert_refused("tls.days=30", "delete the Secret crabcache-tls")
        PLANE.api("DELETE", f"{self.base}/secrets/crabcache-tls")
        self.install("--reuse-values", "--set=tls.days=30")
        (self.dir / "ca.crt").write_bytes(stored("ca.crt"))
        self.assertEqual((lasts(29), lasts(31)), (True, False))
        self.install("--reuse-values", "--set=tls.days=820")
        self.assertEqual((lasts(819), lasts(821)), (True, False))
        self.assertNotIn("ca.key", self.items("secrets")["crabcache-tls"]["data"])


class Installed(Release):
    """The three values files, on hosts without zones, with their pods as containers."""

    @contextlib.contextmanager
    def release(self, name, *values, profile=None):
        require_that(os.geteuid() == 0, "root, for the volumes")
        self.profile = profile or name
        self.prepare(name)
        self.add_volumes("12Gi", range(1, 6))
        PLANE.add_volume(name, "crabcache-backups", "20Gi")
        self.values = (*values_for_containers(), *values)
        self.login = {}
        network = self.enterContext(contextlib.closing(Network(name, "ipv6=true" in values)))
        with contextlib.closing(Kubelet(PLANE.api, name, self.dir, network)) as self.kubelet:
            try:
                self.upgrade()
                if name != "dev":
                    self.login = {
                        "password": self.kubelet.data("secrets", "crabcache-auth")["token"], "ssl": True,
                        "ssl_ca_data": self.kubelet.data("secrets", "crabcache-tls")["ca.crt"],
                        # Pods are reached by address. Commands in the pods check the names.
                        "ssl_check_hostname": False,
                    }
                    self.assertEqual(len({pod.spec["nodeName"] for pod in self.kubelet.running()}), 3)
                shown = self.kubelet.ready()[0].crabcache("cluster", "config", "get", "moves_max")
                self.assertIn("128", shown.stdout)
                yield
            except BaseException:
                print(self.kubelet.logs())
                raise

    def upgrade(self, *values):
        self.install("-f", CHART / f"values-{self.profile}.yaml", "--set", ",".join((*self.values, *values)),
                     "--wait", f"--timeout={PATIENCE}s")
        self.settle()

    def scale(self, replicas):
        super().scale(replicas)
        self.settle()

    def settle(self):
        """Waits until the rollout has ended and the cluster is balanced over exactly the pods."""
        def is_settled():
            pods, found = self.kubelet.ready(), self.stateful_set()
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
        batch = f"/apis/batch/v1/namespaces/{self.name}"
        job = PLANE.api("GET", f"{batch}/cronjobs/crabcache-backup")["spec"]["jobTemplate"]["spec"]
        for name, output in {"first": "2 users, cluster settings", "second": "deleted /backups/"}.items():
            PLANE.api("POST", f"{batch}/jobs", {"metadata": {"name": name}, "spec": job})
            status = until("the backup", lambda name=name: [
                key for key in PLANE.api("GET", f"{batch}/jobs/{name}")["status"] if key in ("succeeded", "failed")])
            self.assertEqual(status, ["succeeded"])
            self.assertIn(output, self.kubelet.job_output())
        (backup,) = (self.dir / "crabcache-backups").iterdir()
        restore = f"docker exec -i {self.kubelet.ready()[0].uid} /crabcache import - --users --settings"
        self.assertIn("users restored: 2", run("sh", "-c", f"{restore} --match key:1 < '{backup}'"))

    def refusal(self):
        return until("a refused pod", lambda: [pod.init_error for pod in self.kubelet.running() if pod.init_error])[0]

    def policy(self):
        with self.connect(7001, self.kubelet.ready()[-1]) as client:
            return client.config_get("maxmemory-policy")["maxmemory-policy"]

    def test_dev_grows_only_through_helm(self):
        keys = {f"key:{number}": str(number) for number in range(2000)}
        memcached = ("config.server.listeners={mc 0.0.0.0:11211 memcached}", "extraPorts.memcached=11211")
        with self.release("dev", "clusterSettings.memory.policy=noeviction", *memcached):
            with socket.create_connection((self.kubelet.ready()[0].address, 11211), 30) as client:
                client.sendall(b"get missing\r\n")
                self.assertEqual(client.recv(100), b"END\r\n")
            with self.connect(7201) as client, self.connect(7401) as queue:
                client.mset(keys)
                self.assertEqual(queue.incr("a"), 1)
            done = PLANE.helm("dev", "upgrade", "crabcache", CHART, "--reuse-values", "--timeout=2s",
                              "--set=clusterSettings.memory.policy=newest")
            self.assertNotEqual(done.returncode, 0)
            until("the allowed values", lambda: "allkeys-lru" in self.kubelet.job_output())
            super().scale(3)
            self.assertIn("instead of `kubectl scale`", self.refusal())
            self.assertEqual(self.policy(), "noeviction")
            self.follow("replicas=3", "--set=clusterSettings.memory.policy=default")
            self.settle()
            self.assertNotEqual(self.policy(), "noeviction")
            with self.connect(7201) as client, self.connect(7401) as queue:
                self.assertEqual(client.mget(keys), list(keys.values()))
                self.assertEqual(queue.incr("a"), 2)

    def test_diskless_staging_on_ipv6(self):
        diskless = ("persistence.enabled=false", "persistence.walPolicy=none", "goneAfter=10s")
        with self.release("staging", *diskless, "ipv6=true"), self.load():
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
            crabcache, backup = f"docker exec -i {self.kubelet.ready()[0].uid} /crabcache", self.dir / "backup.crab"
            run("sh", "-c", f"{crabcache} backup --to - > '{backup}'")
            self.assertGreater(backup.stat().st_size, KEYS)
            self.check_scheduled_backup()
            budget = "/apis/policy/v1/namespaces/prod/poddisruptionbudgets/crabcache"
            until("the budget", lambda: PLANE.api("GET", budget)["status"]["disruptionsAllowed"] == 1)

    def test_credentials_are_rotated_under_load(self) -> None:
        """The three procedures share their restarts, which also bring pods the changed Secrets."""
        def stage(number: int, values: str, *options: str) -> None:
            self.follow(f"crabcache-ca-{number}", "--set", values, *options, "--no-hooks", f"--timeout={PATIENCE}s")
            for pod in self.kubelet.ready():
                self.connect(7201, pod).ping()
            self.login["ssl_ca_data"] = self.kubelet.data("secrets", "crabcache-tls")["ca.crt"]

        require("kubectl")
        section = (ROOT / "docs/operate/kubernetes.md").read_text().split("## Rotating credentials")[1]
        authorities, _, tokens = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)[:3]
        with self.release("rotated", profile="prod"), self.load():
            old, password = dict(self.login), self.kubelet.data("secrets", "crabcache-auth")["user-app"]
            run("bash", "-ec", 'kubectl() { command kubectl -n rotated "$@"; }\n' + authorities + tokens, cwd=self.dir,
                env={"KUBECONFIG": PLANE.config, "KUBECACHEDIR": self.dir, "PATH": f"{BINARY.parent}:{os.environ['PATH']}"})
            self.connect(7001).execute_command("ACL", "SETUSER", "app", ">new")
            source = "extraEnv[0].valueFrom.secretKeyRef"
            stage(1, f"tls.rotation=start,extraEnv[0].name=CRABCACHE_SERVER__TOKENS,{source}.name=passwords,{source}.key=token")
            self.assert_refused("tls.rotation=finish", "tls.rotation=switch first")
            self.assert_refused("ca.renew=false", "must stay on")
            self.connect(7201, username="app", password=password).ping()
            self.connect(7001).execute_command("ACL", "SETUSER", "app", f"<{password}")
            token = self.login["password"] = self.kubelet.data("secrets", "passwords")["token"].split(",")[1]
            PLANE.api("PATCH", f"{self.base}/secrets/crabcache-auth", {"stringData": {"token": token, "user-app": "new"}})
            stage(2, "tls.rotation=switch")
            stage(3, "tls.rotation=finish,tls.days=820", "--set-json=extraEnv=[]")
            self.assertNotIn("SERVER__TOKENS", str(self.stateful_set()["spec"]))
            self.assertNotIn(old["ssl_ca_data"], self.login["ssl_ca_data"])
            for pod in self.kubelet.ready():
                run("openssl", "verify", "-CAfile", "new/ca.crt", f"data-{pod.name}/identity/node.crt", cwd=self.dir)
                self.connect(7201, pod, username="app", password="new").ping()
                for login in ({"password": old["password"]}, {"username": "app", "password": password}):
                    self.assertRaises(redis.AuthenticationError, self.connect(7201, pod, **login).ping)
                with self.assertRaisesRegex(redis.ConnectionError, "CERTIFICATE_VERIFY_FAILED"):
                    self.connect(7201, pod, ssl_ca_data=old["ssl_ca_data"]).ping()


class Paired(Release):
    """Two releases with different cluster domains, set up as docs/operate/standby.md says."""

    def blocks(self, region, peer):
        """The section's code blocks for one region. Its namespace has the region's name."""
        section = (ROOT / "docs/operate/standby.md").read_text().split("### Kubernetes")[1].split("\n## ")[0]
        section = re.sub("east|west", lambda found: peer if found[0] == "east" else region, section)
        return re.findall(r"```\w+\n(.*?)```", section.replace(".cache.svc", f".{peer}.svc"), re.DOTALL)

    def apply(self, region, values, *options):
        self.name = region
        (self.dir / "values.yaml").write_text(values)
        self.install("-f", self.dir / "values.yaml", "--wait", f"--timeout={PATIENCE}s", *options)

    def start(self, region, peer, replicas, network):
        self.prepare(region)
        self.add_volumes("12Gi", range(1, replicas + 1))
        (self.dir / region).mkdir()
        kubelet = Kubelet(PLANE.api, region, self.dir / region, network, f"{region}.example")
        self.kubelets[region] = self.enterContext(contextlib.closing(kubelet))
        run("kubectl", "config", "set-context", region, "--cluster=test", "--user=test", f"--namespace={region}",
            env={"KUBECONFIG": PLANE.config})
        values = (*values_for_containers(), f"replicas={replicas}", f"replicationFactor={min(replicas, 2)}")
        self.apply(region, self.blocks(region, peer)[0], "--set", ",".join(values))

    def succeed(self, region, *words, showing=""):
        """Repeats a command in a pod until it succeeds with this text."""
        def is_done():
            done = until("a ready pod", self.kubelets[region].ready)[0].crabcache(*words)
            self.last_output = done.stdout + done.stderr
            return done.returncode == 0 and showing in done.stdout
        until(words, is_done, 1)

    def assert_replicates(self, active, standby, value):
        keys = [f"key:{number}" for number in range(100)]
        address = ("cli", "-a", "localhost:7201")
        self.succeed(active, *address, "MSET", *(word for key in keys for word in (key, value)), showing="OK")
        self.succeed(standby, *address, "MGET", *keys, showing=f"{value}\n" * len(keys))
        self.succeed(standby, "standby", "status", showing="read-only")

    def test_releases_follow_each_other_and_swap_roles(self):
        require("kubectl")
        require_that(os.geteuid() == 0, "root, for the volumes")
        self.kubelets: dict[str, Kubelet] = {}
        self.last_output = ""
        network = self.enterContext(contextlib.closing(Network("paired")))
        try:
            self.start("east", "west", 3, network)
            self.start("west", "east", 1, network)
            for region, peer in (("east", "west"), ("west", "east")):
                _, commands, values = self.blocks(region, peer)
                run("bash", "-ec", commands, env={"KUBECONFIG": PLANE.config, "KUBECACHEDIR": self.dir})
                self.apply(region, values, "--reuse-values")
            self.succeed("west", "standby", "follow")
            self.assert_replicates("east", "west", "first")
            # The pod returns with another address.
            deleted = self.kubelets["east"].ready()[0]
            PLANE.api("DELETE", deleted.path)
            deleted.join()
            until("three pods", lambda: len(self.kubelets["east"].ready()) == 3)
            self.assert_replicates("east", "west", "second")
            self.succeed("west", "standby", "switchover", showing="active")
            self.assert_replicates("west", "east", "third")
        except BaseException:
            print(self.last_output, *(kubelet.logs() for kubelet in self.kubelets.values()))
            raise
