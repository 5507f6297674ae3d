#!/usr/bin/env python3
"""Makes the trouble of every alert with real nodes and waits for the alert, and sends every query
of the Grafana dashboard to Prometheus. Takes ten minutes. Needs root and Debian's packages
`prometheus`, `prometheus-alertmanager`, `strace`, `faketime` and `openssl`.

    docker/monitoring/check.py [target/release/crabcache]
"""
import json, os, re, shutil, signal, socket, subprocess, sys, tempfile, threading, time
import urllib.parse, urllib.request
from pathlib import Path

HERE = Path(__file__).resolve().parent
PROMETHEUS, ALERTMANAGER = 23290, 23293
TOOLS = ["prometheus", "promtool", "prometheus-alertmanager", "amtool", "strace", "faketime"]
PROGRAM = str(Path(sys.argv[1] if len(sys.argv) > 1 else "target/release/crabcache").resolve())
# The longest wait for an alert. CrabSlow needs five minutes of slow commands.
ALERT_SECONDS_MAX = 400
# Clients and faults end by themselves after this time.
LOAD_SECONDS_MAX = 900

started, ended, began, fired = [], threading.Event(), time.monotonic(), set()


def within(seconds, what, ask):
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        try:
            if found := ask():
                return found
        except OSError:
            pass
        time.sleep(0.25)
    sys.exit(f"FAILED: {what}")


def run(*command, **more):
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    more = {**quiet, "start_new_session": True, **more}
    started.append(subprocess.Popen([str(word) for word in command], **more))
    return started[-1]


def command(*words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words)


def ask(port, *words):
    """The reply to one command, or the start of a long one."""
    with socket.create_connection(("127.0.0.1", port), 5) as link:
        link.sendall(command(*words))
        return link.recv(65536).decode(errors="replace")


def load(port, make, pause=0.05):
    """A client that sends `make(i)` again and again."""
    def work():
        until, i = time.monotonic() + LOAD_SECONDS_MAX, 0
        while time.monotonic() < until and not ended.is_set():
            try:
                with socket.create_connection(("127.0.0.1", port), 5) as link:
                    link.settimeout(60)
                    while time.monotonic() < until and not ended.wait(pause):
                        i += 1
                        link.sendall(make(i))
                        link.recv(1 << 20)
            except OSError:
                ended.wait(0.5)
    threading.Thread(target=work, daemon=True).start()


class Cluster:
    """A `crabcache demo`."""
    def __init__(self, folder, base, *options):
        self.base, self.dir = base, folder / str(base)
        self.demo = run(PROGRAM, "demo", "--port-base", base, "--dir", self.dir, *options,
                        stdout=subprocess.PIPE, stderr=None, text=True)
        for line in self.demo.stdout:
            if "Ctrl-C" in line:
                threading.Thread(target=self.demo.stdout.read, daemon=True).start()
                return
        sys.exit("FAILED: no demo")

    def process(self, node):
        return int(re.search(r"process_id:(\d+)", ask(self.base + node, "INFO", "server"))[1])

    def admin(self, *words):
        words = [PROGRAM, "cluster", *words, "-a", f"127.0.0.1:{self.base + 1}"]
        done = subprocess.run(words, capture_output=True, text=True, timeout=120)
        if done.returncode:
            sys.exit(f"FAILED: {words}: {done.stdout}{done.stderr}")

    def is_without(self, *codes):
        """Whether node 1 reports none of these findings."""
        page = f"http://127.0.0.1:{self.base + 2090}/v1/findings"
        with urllib.request.urlopen(page, timeout=5) as answer:
            return not set(codes) & {one["code"] for one in json.load(answer)}

    def is_well(self):
        return self.is_without("few_copies", "moving", "node_down", "no_majority")


def single(folder, port, group=None, **settings):
    """A node without a cluster. Its metrics are at port + 1."""
    settings = {"server.port": port, "http.port": port + 1, "server.workers": 1,
                "data.dir": "", "wal.policy": "none", **settings}
    sets = [word for key, value in settings.items() for word in ("--set", f"{key}={value}")]
    enter = (lambda: (group / "cgroup.procs").write_text(str(os.getpid()))) if group else None
    node = run(PROGRAM, *sets, cwd=folder, preexec_fn=enter)
    within(30, "a node starts", lambda: re.search("PONG|NOAUTH", ask(port, "PING")))
    return node.pid


def certify(folder, days):
    """Writes tls.crt and tls.key."""
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-days", str(days),
                    "-subj", "/CN=localhost", "-keyout", "tls.key", "-out", "tls.crt"],
                   cwd=folder, check=True, capture_output=True)


def delay(process, thread, call, seconds):
    """Makes each such system call of one thread take longer."""
    tasks = Path(f"/proc/{process}/task").iterdir()
    task = next(task.name for task in tasks if (task / "comm").read_text().strip() == thread)
    return run("strace", "-o", "/dev/null", "-p", task, "-e", f"trace={call}",
               "-e", f"inject={call}:delay_exit={int(seconds * 1e6)}")


def end(process):
    os.killpg(process.pid, signal.SIGTERM)
    process.wait(60)


def get(path, **query):
    url = f"http://127.0.0.1:{PROMETHEUS}/api/v1/{path}?{urllib.parse.urlencode(query)}"
    with urllib.request.urlopen(url, timeout=5) as answer:
        return json.load(answer)["data"]


def firing():
    alerts = get("alerts")["alerts"]
    return {alert["labels"]["alertname"] for alert in alerts if alert["state"] == "firing"}


def notified():
    """Alerts that reached Alertmanager, each with its receiver, and whether another explains it."""
    url = f"http://127.0.0.1:{ALERTMANAGER}/api/v2/alerts"
    with urllib.request.urlopen(url, timeout=5) as answer:
        told = lambda alert: f"{alert['receivers'][0]['name']}, {alert['status']['state']}"
        return {alert["labels"]["alertname"]: told(alert) for alert in json.load(answer)}


def fires(*names):
    for name in names:
        within(ALERT_SECONDS_MAX, f"{name} does not fire", lambda: name in firing())
        to = within(30, f"{name} does not reach Alertmanager", lambda: notified().get(name))
        print(f"{time.monotonic() - began:4.0f} s  {name}: {to}", flush=True)
        fired.add(name)


def queries():
    board = json.loads((HERE / "grafana/dashboards/crabcache.json").read_text())
    words = {"$job": "crabcache", "$node": ".*", "$__rate_interval": "20s"}
    for panel in board["panels"]:
        for target in panel.get("targets", []):
            text = target["expr"]
            for word, value in words.items():
                text = text.replace(word, value)
            yield panel["title"], text


def monitor(folder, nodes, reads):
    """Starts Prometheus and Alertmanager with the shipped files, but with less patience."""
    rules = re.sub(r"for: \w+", "for: 2s", (HERE / "rules.yaml").read_text())
    rules = rules.replace("[30m]", "[20s]").replace("offset 1d", "offset 40s")
    rules = rules.replace("26 * 3600", "10")
    (folder / "rules.yaml").write_text(rules)
    targets = lambda ports: json.dumps([f"127.0.0.1:{port}" for port in ports])
    jobs = f"targets: {targets(nodes)}}}, {{targets: {targets([reads])}, labels: {{job: reads}}"
    config = (HERE / "prometheus.yaml").read_text().replace(": 5s", ": 1s")
    config = config.replace("alertmanager:9093", f"127.0.0.1:{ALERTMANAGER}")
    config = re.sub(r'targets: \["crab1.*?\]', lambda _: jobs, config)
    (folder / "prometheus.yaml").write_text(config)
    run("prometheus-alertmanager", f"--config.file={HERE}/alertmanager.yaml",
        "--cluster.listen-address=", f"--storage.path={folder}/alerts",
        f"--web.listen-address=127.0.0.1:{ALERTMANAGER}")
    run("prometheus", f"--config.file={folder}/prometheus.yaml", "--log.level=error",
        f"--storage.tsdb.path={folder}/data", f"--web.listen-address=127.0.0.1:{PROMETHEUS}")
    up = lambda: len(get("query", query="up == 1")["result"])
    within(60, "all nodes are scraped", lambda: up() == len(nodes) + 1)


def memory_group():
    """A control group for one node, and the files of its limit and use. None where none can be."""
    for root, limit, used in [
            ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.usage_in_bytes"),
            ("/sys/fs/cgroup", "memory.max", "memory.current")]:
        group = Path(root) / f"crabcache-check-{os.getpid()}"
        try:
            group.mkdir()
            if (group / limit).exists():
                return group, group / limit, group / used
            group.rmdir()
        except OSError:
            pass
    print("CrabMemoryPressure is not tried: no control group for memory can be made here")
    return None


def tighten(group, limit, used):
    """Leaves a control group 3 % more than it uses, without files that can be dropped."""
    idle = int(re.search(r"^inactive_file (\d+)", (group / "memory.stat").read_text(), re.M)[1])
    limit.write_text(str((int(used.read_text()) - idle) * 100 // 97))


def main():
    subprocess.run(["promtool", "check", "config", HERE / "prometheus.yaml"], check=True)
    subprocess.run(["amtool", "check-config", HERE / "alertmanager.yaml"], check=True)
    group = memory_group()
    with tempfile.TemporaryDirectory() as folder:
        disk = Path(folder) / "disk"
        disk.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", disk], check=True)
        try:
            story(Path(folder), disk, group)
        finally:
            ended.set()
            for process in reversed(started):
                if process.poll() is None:
                    end(process)
            subprocess.run(["umount", disk], check=True)
            if group:
                group[0].rmdir()


def story(folder, disk, group):
    cluster = Cluster(folder, 21000, "--memory", "64MiB")
    small = {"memory.max_memory": "8MiB"}
    certify(folder, 90)
    tls = {"tls.port": 21052, "tls.cert": "tls.crt", "tls.key": "tls.key"}
    secure = single(folder, 21050, **small, **tls,
                    **{"memory.policy": "noeviction", "server.max_clients": 40})
    log = {"data.dir": disk, "wal.policy": "async", "wal.segment_bytes": "8MiB"}
    logs = single(folder, 21060, **small, **log, **{"insight.prefixes": "k"})
    single(folder, 21070, group and group[0], **{"memory.max_memory": "96MiB"})
    single(folder, 21080, **small, **{"server.requirepass": "old"})
    queue = single(folder, 21090, **{"data.dir": folder / "queue", "wal.policy": "sync",
                                     "wal.stall_timeout": "0s", "databases.max_memory": "1=8MiB"})
    cluster.admin("config", "set", "sync_databases=1", "resync_rate=0", "moves_max=256")
    within(120, "database 1 has its third copy", cluster.is_well)
    pair = Cluster(folder, 24000, "--standby", "--nodes", 1, "--factor", 1, "--memory", "16MiB")
    monitor(folder, [23090, 23091, 23092, 26090, 26140, 21051, 21061, 21081, 21091], 21071)
    for port in (21090, 21201):
        load(port, lambda i: command("SELECT", 1) + command("SET", "job", i))

    value, long, missing = b"v" * 1000, b"v" * 100_000, threading.Event()
    for port in (21201, 21202, 21203):
        load(port, lambda i: command("SET", f"k{i % 500}", value) + command("GET", f"k{i % 700}"))
    key = lambda i: f"missing{i}" if missing.is_set() else f"k{i % 100}"
    load(21070, lambda i: command("SET", f"k{i % 100}", value) + command("GET", key(i)))
    # Reads that take long count after five minutes.
    many = command("MGET", *range(100_000))
    load(21050, lambda i: many, pause=1)
    for title, query in queries():
        within(30, f"{title} has no data: {query}", lambda q=query: get("query", query=q)["result"])
    print("every query of the Grafana dashboard has data", flush=True)
    if early := firing():
        sys.exit(f"FAILED: without any trouble {early} fire")

    backups_stop(cluster, folder)
    clients_wait(queue, 21090)
    replicas_do_not_fit(cluster)
    certify(folder, 1)
    os.kill(secure, signal.SIGHUP)
    fires("CrabCertificateExpires")
    (folder / "tls.key").write_text("")
    with socket.create_connection(("127.0.0.1", 21080)) as admin:
        admin.sendall(command("AUTH", "old") + command("CONFIG", "SET", "requirepass", ""))
        fires("CrabCertificateInvalid", "CrabPasswordIgnored")

    # Nodes without a cluster: too much data and too many clients, and a full disk.
    load(21050, lambda i: command("SET", f"k{i}", long))
    clients = [socket.create_connection(("127.0.0.1", 21050)) for _ in range(35)]
    load(21060, lambda i: command("SET", f"k{i}", long))
    load(21070, lambda i: command("SET", f"long{i}", long) + command("SET", f"more{i}", long))
    with open(disk / "others", "wb", buffering=0) as file:
        try:
            while file.write(b"x" * 65536):
                pass
        except OSError:
            pass
    # One node has a slow disk, another a clock that is ahead.
    slow = delay(cluster.process(1), "log", "fdatasync", 0.9)
    third = cluster.process(3)
    os.kill(third, signal.SIGTERM)
    within(60, "node 3 ends", lambda: not Path(f"/proc/{third}/exe").exists())
    settings = cluster.dir / "node-3/crabcache.toml"
    run("faketime", "--exclude-monotonic", "-f", "+100s", PROGRAM, "--config", settings)
    fires("CrabClientsNearlyFull", "CrabDiskFull", "CrabLogFailing", "CrabClocksDiffer")
    fires("CrabMemoryNearlyFull", "CrabOutOfMemory", "CrabWritesRefused")
    if group:
        # The limit of its control group comes close to a node that is full.
        part = 'crabcache_memory_used_bytes{job="reads"} / crabcache_memory_max_bytes > 0.97'
        within(180, "a node fills its memory", lambda: get("query", query=part)["result"])
        tighten(*group)
        fires("CrabMemoryPressure")
    delay(logs, "worker-0", "epoll_wait", 60)
    fires("CrabStalled", "CrabDiskSlow")
    end(slow)
    missing.set()
    fires("CrabHitsFell")
    disk_hangs(cluster)
    lost(cluster)
    fires("CrabSlow")
    standby_takes_over(pair)
    del clients
    alerts = set(re.findall(r"alert: (\w+)", (HERE / "rules.yaml").read_text()))
    if rest := alerts - fired - (set() if group else {"CrabMemoryPressure"}):
        sys.exit(f"FAILED: no trouble for {rest}")
    print(f"{len(fired)} of {len(alerts)} alerts fired")


def standby_takes_over(pair: Cluster) -> None:
    """The active cluster hangs, its standby is promoted, and after the failback it is detached."""
    def standby(port: int, *words: str) -> None:
        subprocess.run([PROGRAM, "standby", *words, "-a", f"127.0.0.1:{port}"], check=True, timeout=120)

    east, west, process = pair.base + 1, pair.base + 51, pair.process(1)
    os.kill(process, signal.SIGSTOP)
    fires("CrabStandbyBehind")
    standby(west, "promote", "--accept-data-loss")
    os.kill(process, signal.SIGCONT)
    fires("CrabStandbyPromoted")
    standby(east, "follow", "--discard")
    standby(west, "detach")
    fires("CrabStandbyDiverged")


def backups_stop(cluster: Cluster, folder: Path) -> None:
    """A scheduled backup succeeds once, and again only after the alert."""
    backup = [PROGRAM, "backup", "--quiet", "--keep", "1", "--to", str(folder / "backups"),
              "-a", f"127.0.0.1:{cluster.base + 1}"]
    subprocess.run(backup, check=True, timeout=120)
    fires("CrabBackupOld")
    subprocess.run(backup, check=True, timeout=120)
    within(30, "a backup ends CrabBackupOld", lambda: "CrabBackupOld" not in firing())


def clients_wait(process: int, port: int) -> None:
    """A node's replies wait for syncs that take 15 seconds."""
    slow = delay(process, "log", "fdatasync", 15)
    # No other node has clients of database 2, whose fast replies would outnumber these.
    load(port, lambda i: command("SELECT", 2) + command("SET", "job", i), pause=1)
    fires("CrabCommandsWaiting", "CrabWritesStalled", "CrabClientLatencyHigh")
    end(slow)


def replicas_do_not_fit(cluster: Cluster) -> None:
    """Node 3 returns from a drain with little memory, and is the only node that may not evict."""
    def configure(limit: str, policy: str) -> None:
        reply = ask(cluster.base + 3, "CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", policy)
        if not reply.startswith("+OK"):
            sys.exit(f"FAILED: CONFIG SET: {reply}")

    cluster.admin("drain", "3")
    for i in range(1500):
        ask(cluster.base + 201, "SET", f"filler{i}", b"v" * 20_000)
    configure("16mb", "noeviction")
    cluster.admin("undrain", "3", "--no-wait")
    fires("CrabPoliciesDiffer", "CrabReplicasDoNotFit")
    configure("64mb", "allkeys-tinylfu")
    ask(cluster.base + 201, "FLUSHDB")
    within(300, "node 3 has its replicas again", cluster.is_well)


def disk_hangs(cluster: Cluster) -> None:
    """Node 2 gives up its groups while its disk does not respond."""
    hung = delay(cluster.process(2), "log", "fdatasync", 60)
    fires("CrabNodeImpaired")
    end(hung)
    within(300, "node 2 has its groups again", cluster.is_well)


def replicas_lag(cluster: Cluster) -> None:
    """A script holds a shard of node 2, so that the replicas in it cannot apply writes."""
    port = cluster.base + 2
    key = next(i for i in range(1000) if "MOVED" not in ask(port, "GET", i))
    ask(port, "CONFIG", "SET", "busy-reply-threshold", 15_000)
    with socket.create_connection(("127.0.0.1", port)) as link:
        # The node stops it after twice that threshold.
        link.sendall(command("EVAL", "redis.call('GET', KEYS[1]) while true do end", 1, key))
        fires("CrabCopiesBehind")
        link.recv(1000)


def lost(cluster):
    """A cluster loses its nodes one by one."""
    cluster.admin("config", "set", "balance=advise", "balance_interval=1s", "balance_min_cpu=0")
    hot = run(PROGRAM, "bench", "-p", cluster.base + 201, "-k", 1, "-P", 16, "-s", 300)
    fires("CrabHotGroup")
    end(hot)
    replicas_lag(cluster)
    within(300, "all copies are complete again", cluster.is_well)
    cluster.admin("config", "set", "replication_factor=1", "sync_databases=1", "min_isr=3")
    within(300, "there is one copy of each item", cluster.is_well)
    cluster.admin("move", "--db", "16", "--to", "1")
    os.kill(cluster.process(3), signal.SIGKILL)
    fires("CrabGroupsUnserved", "CrabNodeDown", "CrabSyncUnavailable", "CrabCommitLagHigh")
    cluster.admin("config", "set", "sync_databases=")
    cluster.admin("config", "set", "replication_factor=3")
    fires("CrabOneCopyLeft")
    os.kill(cluster.process(2), signal.SIGKILL)
    fires("CrabNotReady")
    run(PROGRAM, "--config", cluster.dir / "node-2/crabcache.toml")
    is_back = lambda: cluster.is_without("no_majority", "no_leader") and ask(cluster.base + 2, "PING")
    within(300, "two of three nodes are a cluster again", is_back)
    cluster.admin("remove", "3", "--force")
    cluster.admin("drain", "2")
    fires("CrabFewNodes")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended"))
    if missing := [tool for tool in TOOLS if not shutil.which(tool)]:
        print("not run: no", ", ".join(missing))
    elif os.geteuid() != 0:
        print("not run: needs root")
    else:
        main()
