"""Stands in for the kubelet: runs a namespace's scheduled pods as Docker containers.

Commands, environment, volumes, user, limits and probes all come from the pods in the API server,
and readiness is reported back, so that the real StatefulSet controller drives every rollout.
"""

import base64
import datetime
import http.client
import ipaddress
import itertools
import json
import os
import re
import threading

from support import attempt, run


class Network:
    """A Docker network in which pods reach each other and nothing else."""

    def __init__(self, name, is_ipv6=False):
        self.name, self.is_ipv6 = f"crabcache-test-{os.getpid()}-{name}", is_ipv6
        # Docker finds a free subnet, but allows fixed addresses only in one that was named.
        run("docker", "network", "create", self.name)
        subnet = json.loads(run("docker", "network", "inspect", self.name))[0]["IPAM"]["Config"][0]["Subnet"]
        run("docker", "network", "rm", self.name)
        options = ["--subnet", subnet]
        if is_ipv6:
            subnet = f"fd63:7261:{os.getpid() % 0x10000:x}::/64"
            options += ["--ipv6", "--subnet", subnet]
        run("docker", "network", "create", "--internal", *options, self.name)
        self.unused = itertools.islice(ipaddress.ip_network(subnet).hosts(), 1, None)
        self.lock = threading.Lock()

    def next_address(self):
        with self.lock:
            return str(next(self.unused))

    def close(self):
        run("docker", "network", "rm", self.name)


class Kubelet:
    def __init__(self, api, namespace, directory, network, cluster_domain="cluster.local"):
        self.api, self.namespace, self.dir, self.network = api, namespace, directory, network
        self.base, self.domain = f"/api/v1/namespaces/{namespace}", f"{namespace}.svc.{cluster_domain}"
        # Docker's DNS would also return an IPv4 address, so IPv6 pods get a shared hosts file.
        self.hosts = directory / "hosts" if network.is_ipv6 else None
        self.pods, self.failures, self.stopping = {}, [], threading.Event()
        self.thread = threading.Thread(target=self.watch)
        self.thread.start()

    def watch(self):
        while not self.stopping.wait(0.5):
            for manifest in self.api("GET", f"{self.base}/pods")["items"]:
                uid = manifest["metadata"]["uid"]
                if "nodeName" not in manifest["spec"]:
                    continue
                if uid not in self.pods:
                    self.pods[uid] = Pod(self, manifest, self.network.next_address())
                    self.publish_names()
                    self.pods[uid].start()
                if "deletionTimestamp" in manifest["metadata"]:
                    self.pods[uid].deleted.set()

    def publish_names(self):
        if self.hosts:
            latest = {pod.host: pod.address for pod in self.pods.values() if not pod.is_job}
            # The file is mounted, so it is overwritten in place, with lines that never get shorter.
            self.hosts.touch()
            with self.hosts.open("r+") as file:
                file.writelines(f"{address:40}{host}\n" for host, address in latest.items())

    def running(self):
        assert not self.failures, self.failures
        nodes = (pod for pod in list(self.pods.values()) if pod.is_alive() and not pod.is_job)
        return sorted(nodes, key=lambda pod: pod.name)

    def ready(self):
        return [pod for pod in self.running() if pod.is_ready and not pod.deleted.is_set()]

    def data(self, kind, name):
        data = self.api("GET", f"{self.base}/{kind}/{name}")["data"]
        return {key: base64.b64decode(text).decode() if kind == "secrets" else text for key, text in data.items()}

    def job_output(self):
        return "".join(pod.output for pod in list(self.pods.values()))

    def logs(self):
        return self.job_output() + "\n".join(
            f"{pod.name}:\n" + attempt("docker", "logs", "--tail", 25, pod.uid).stderr
            for pod in self.pods.values() if not pod.is_job)

    def close(self):
        self.stopping.set()
        self.thread.join()
        for pod in self.pods.values():
            attempt("docker", "kill", pod.uid)
            pod.deleted.set()
            pod.join()
            attempt("docker", "rm", "--force", pod.uid)


class Pod(threading.Thread):
    def __init__(self, kubelet, manifest, address):
        super().__init__(name=manifest["metadata"]["name"])
        self.kubelet, self.metadata, self.spec = kubelet, manifest["metadata"], manifest["spec"]
        self.uid, self.address, self.path = self.metadata["uid"], address, f"{kubelet.base}/pods/{self.name}"
        self.host = f"{self.name}.{self.spec.get('subdomain')}.{kubelet.domain}"
        self.is_job, self.output = self.spec["restartPolicy"] == "Never", ""
        self.deleted, self.is_ready = threading.Event(), False
        self.init_error = None

    def run(self):
        try:
            (self.complete if self.is_job else self.live)()
        except (AssertionError, OSError) as error:
            self.kubelet.failures.append(f"{self.name}: {error}")

    def complete(self):
        """Runs the containers of a Job's pod in order. The Service's name leads to a ready pod."""
        volumes = {volume["name"]: self.volume(volume) for volume in self.spec.get("volumes", [])}
        hosts = [f"--add-host=crabcache.{self.kubelet.domain}:{pod.address}" for pod in self.kubelet.ready()[:1]]
        for container in self.spec.get("initContainers", []) + self.spec["containers"]:
            done = attempt("docker", "run", "--rm", *self.network(), *hosts, *self.options(container, volumes))
            self.output += done.stdout + done.stderr
            if done.returncode != 0:
                break
        phase = "Failed" if done.returncode else "Succeeded"
        self.kubelet.api("PATCH", f"{self.path}/status", {"status": {"phase": phase}})

    def network(self):
        return "--network", self.kubelet.network.name, "--ip6" if self.kubelet.hosts else "--ip", self.address

    def live(self):
        api, (container,) = self.kubelet.api, self.spec["containers"]
        volumes = {volume["name"]: self.volume(volume) for volume in self.spec["volumes"]}
        for init in self.spec["initContainers"]:
            done = attempt("docker", "run", "--rm", "--network=none", *self.options(init, volumes))
            if done.returncode != 0:
                assert init["name"] == "check", done.stderr
                self.init_error = done.stderr
                self.deleted.wait()
                if not self.kubelet.stopping.is_set():
                    api("DELETE", f"{self.path}?gracePeriodSeconds=0")
                return
        hosts = self.kubelet.hosts
        aliases = [f"--network-alias={name}" for name in (self.host, f"crabcache.{self.kubelet.domain}")]
        names = [f"--volume={hosts}:/etc/hosts:ro"] if hosts else aliases
        run("docker", "run", "--detach", "--name", self.uid, *self.network(), *names, *self.options(container, volumes))
        liveness, failed_for = container["livenessProbe"], 0
        while not self.deleted.wait(0.5):
            failed_for = 0 if self.probe(container, liveness) else failed_for + 0.5
            assert failed_for < liveness["periodSeconds"] * liveness["failureThreshold"], "not live"
            if self.probe(container, container["readinessProbe"]) != self.is_ready:
                self.is_ready = not self.is_ready
                now = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
                ready = {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": now}
                api("PATCH", f"{self.path}/status", {"status": {"phase": "Running", "conditions": [ready]}})
        run("docker", "stop", "-t", self.spec["terminationGracePeriodSeconds"], self.uid)
        if not self.kubelet.stopping.is_set():
            assert run("docker", "wait", self.uid).strip() == "0", "did not exit cleanly"
            api("DELETE", f"{self.path}?gracePeriodSeconds=0")

    def probe(self, container, probe):
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        connection = http.client.HTTPConnection(self.address, ports[probe["httpGet"]["port"]], probe["timeoutSeconds"])
        try:
            connection.request("GET", probe["httpGet"]["path"])
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def volume(self, volume):
        claim = volume.get("persistentVolumeClaim")
        path = self.kubelet.dir / (claim["claimName"] if claim else f"{self.uid}-{volume['name']}")
        path.mkdir(exist_ok=True)
        path.chmod(0o2770)
        os.chown(path, 0, self.spec["securityContext"]["fsGroup"])
        for field, kind, key in (("secret", "secrets", "secretName"), ("configMap", "configmaps", "name")):
            if field in volume:
                data = self.kubelet.data(kind, volume[field][key])
                if "items" in volume[field]:
                    data = {item["path"]: data[item["key"]] for item in volume[field]["items"]}
                for name, text in data.items():
                    (path / name).write_text(text)
                    (path / name).chmod(volume[field]["defaultMode"])
        return path

    def options(self, container, volumes):
        variables = {}

        def expand(text):
            return re.sub(r"\$\$|\$\((\w+)\)", lambda found: variables[found[1]] if found[1] else "$", text)

        for variable in container["env"]:
            source = variable.get("valueFrom", {})
            if secret := source.get("secretKeyRef"):
                value = self.kubelet.data("secrets", secret["name"])[secret["key"]]
            elif field := source.get("fieldRef"):
                label = re.search(r"\['(.*)'\]", field["fieldPath"])
                value = self.metadata["labels"].get(label[1], "") if label else self.name
            else:
                value = expand(variable["value"])
            variables[variable["name"]] = value
        user = "{runAsUser}:{runAsGroup}".format(**self.spec["securityContext"])
        memory = container["resources"]["limits"]["memory"].removesuffix("i")
        return [
            "--no-healthcheck", "--user", user, "--memory", memory, "--hostname", self.name,
            f"--read-only={container['securityContext']['readOnlyRootFilesystem']}",
            *(f"--cap-drop={name}" for name in container["securityContext"]["capabilities"]["drop"]),
            *(f"--env={name}={value}" for name, value in variables.items()),
            *(f"--volume={volumes[mount['name']]}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"
              for mount in container.get("volumeMounts", [])),
            container["image"], *map(expand, container["args"]),
        ]

    def crabcache(self, *words):
        """What `kubectl exec` would run."""
        return attempt("docker", "exec", self.uid, "/crabcache", *words)
