"""Follows docs/start/production.md and the rotations of docs/security/security.md under systemd."""

import json
import re
import socket
import ssl
import threading
import time
import urllib.request

from hosts import Hosts
from support import BINARY, ROOT, Case, report, require, require_docker, run, until

APP_PASSWORD = "0f3a9c1d77e24b65"
JOBS_MAX = 50_000
NODES = ("cache1", "cache2", "cache3")


def blocks(page: str) -> list[str]:
    return re.findall(r"```sh\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)


class Queue(threading.Thread):
    """Adds and takes jobs through the load balancer, with a new TLS connection for each."""

    def __init__(self, hosts: Hosts) -> None:
        super().__init__(daemon=True)
        self.hosts, self.stopping = hosts, threading.Event()
        self.acknowledged: list[str] = []
        self.distrusted: list[str] = []
        self.load_ca()

    def load_ca(self) -> None:
        self.context = ssl.create_default_context(cafile=self.hosts.dir / "cluster/tls-ca.crt")

    def run(self) -> None:
        for job in map(str, range(JOBS_MAX)):
            if self.stopping.wait(0.1):
                return
            try:
                self.process(job)
            except ssl.SSLCertVerificationError as error:
                self.distrusted.append(str(error))
            except OSError:
                continue

    def process(self, job: str) -> None:
        with (socket.create_connection((self.hosts.addresses["balancer"], 6379), timeout=10) as plain,
              self.context.wrap_socket(plain, server_hostname="balancer") as link,
              link.makefile("rb") as replies):
            link.sendall(f"AUTH app {APP_PASSWORD}\r\nSELECT 1\r\nRPUSH jobs {job}\r\nRPOPLPUSH jobs done\r\n".encode())
            if replies.readline() == replies.readline() == b"+OK\r\n" and replies.readline().startswith(b":"):
                self.acknowledged.append(job)
                replies.readline()

    def wait_for_progress(self) -> None:
        count = len(self.acknowledged)
        until("acknowledged jobs", lambda: len(self.acknowledged) > count + 2)

    def stop(self) -> None:
        self.stopping.set()
        self.join()


class Production(Case):
    def test_guide_leads_to_a_cluster_that_loses_no_job(self) -> None:
        require("dpkg-shlibdeps", "haproxy", "prometheus", "systemctl")
        require_docker()
        init, start, user, self.balance, self.monitor, backup, replace, renew, restore = blocks("docs/start/production.md")
        since = time.monotonic()
        run(ROOT / "config/packages/build.sh", "deb", env={"BINARY": BINARY, "OUT": self.dir, "DEB_COMPRESSION": "zstd"})
        hosts = self.hosts = Hosts(self, *NODES, "cache4", "balancer", "monitor")
        report("hosts", since)
        hosts.run(init.replace("4GiB", "64MiB --set server.workers=1 --set wal.segment_bytes=4MiB") + start)
        hosts.run(f"APP_PASSWORD={APP_PASSWORD}\n{user}{self.balance}{self.monitor}")
        queue = self.queue = Queue(hosts)
        queue.start()
        self.addCleanup(queue.stop)
        queue.wait_for_progress()
        hosts.until("crabcache cluster config set resync_rate 0 moves_max 1024")
        hosts.until("crabcache cluster config get sync_databases | grep auto")
        hosts.until("crabcache cli -e -u balancer:6379 SET greeting hello")
        hosts.run(backup + "ssh cache2 'echo KEEP=3 >> /etc/default/crabcache-backup'")
        self.assertIn("has another node", hosts.run(
            "cp -r cluster/node-1 wrong; echo cache2 > wrong/host; ! cluster/deploy.sh wrong 2>&1"))
        report("running", since)

        hosts.kill(*NODES)
        hosts.boot(*NODES)
        queue.wait_for_progress()
        hosts.until("crabcache cluster status --address cache2")
        report("power cut", since)

        hosts.kill("cache1")
        hosts.run("scp crabcache_*.deb cache4:crabcache.deb; ssh cache4 dpkg -i crabcache.deb")
        hosts.until("crabcache cluster status | grep 'node 1 is on cache1; if it is lost'")
        self.check_used_server_is_refused("cache4")
        self.check_configured_host_is_refused("cache4")
        # An interrupted command continues, and a repeated one adds no further node.
        hosts.run("! crabcache cluster replace 1 --host cache4 --timeout 0")
        hosts.run(replace + replace)
        # The unused token of the first attempt must not make the next node pass for node 4.
        self.assertIn("cluster/deploy.sh cluster/node-5", hosts.run(
            "crabcache cluster add --ca cluster/ca --host cache5 --no-wait"))
        hosts.run("grep cache5 cluster/haproxy.cfg; rm -r cluster/node-5; crabcache cluster refresh")
        hosts.run("cp -r cluster/ca plain-ca; crabcache cluster add --ca plain-ca --host cache6 --out plain --no-wait")
        self.assertNotIn("/var/lib/crabcache", (self.dir / "plain/crabcache.toml").read_text())
        hosts.run("ssh cache4 'test -d /var/lib/crabcache/control && test ! -e /etc/crabcache/data'")
        hosts.until("crabcache cluster status")
        report("replaced", since)

        before = self.loaded_certificates()
        hosts.run(renew)
        until("reloaded certificates", lambda: before.isdisjoint(self.loaded_certificates()))
        self.rotate_credentials()
        report("rotated", since)
        self.check_scheduled_backup("cache3")
        hosts.run("ssh cache2 grep -x KEEP=3 /etc/default/crabcache-backup")
        hosts.run("crabcache cli -e -u cache2:7201 DEL greeting\n" + restore)
        self.assertEqual(hosts.run("crabcache cli -u cache2:7201 GET greeting"), "hello\n")
        until("scrapes of all members", lambda: self.scraped() == {f"cache{n}:9090": "up" for n in (2, 3, 4)})
        self.assertIn("CrabCertificateExpires", self.prometheus("rules"))

        queue.wait_for_progress()
        queue.stop()
        stored = hosts.run("for list in jobs done; do crabcache cli -e -u cache4:7201 -n 1 LRANGE $list 0 -1; done")
        self.assertEqual(set(queue.acknowledged) - set(stored.split()), set())
        self.assertEqual(queue.distrusted, [])

        # A pair that was replaced on the host survives a deployment.
        pair = "for end in crt key; do ssh cache4 {} /etc/crabcache/node.$end /etc/crabcache/server.$end; done\n"
        told = hosts.run(pair.format("cp") + "cluster/deploy.sh cluster/node-4\n" + pair.format("cmp"))
        self.assertIn("kept /etc/crabcache/server.crt", told)

    def check_used_server_is_refused(self, host: str) -> None:
        self.hosts.until(f"ssh {host} crabcache cli -e -n 3 SET mine 1")
        self.assertIn("has keys or clients", self.hosts.run(f"echo {host} > wrong/host; ! cluster/deploy.sh wrong 2>&1"))
        self.assertEqual(self.hosts.run(f"ssh {host} crabcache cli -n 3 GET mine"), "1\n")
        self.hosts.run(f"ssh {host} 'crabcache backup --to mine.crab && systemctl stop crabcache"
                       " && mkdir old && mv /var/lib/crabcache/* old'")

    def check_configured_host_is_refused(self, host: str) -> None:
        file = "/etc/crabcache/crabcache.toml"
        self.assertIn("its own configuration", self.hosts.run(
            f"ssh {host} sed -i s/auto/1GiB/ {file}; echo {host} > wrong/host; ! cluster/deploy.sh wrong 2>&1"))
        self.assertEqual(self.hosts.run(f"ssh {host} ls /etc/crabcache"), "crabcache.toml\n")
        self.hosts.run(f"ssh {host} mv {file} .")

    def loaded_certificates(self) -> set[str]:
        command = "crabcache cli -e -u cache{}:7001 INFO crabcache | grep cluster_certificates:"
        return {self.hosts.run(command.format(number)) for number in (2, 3, 4)}

    def rotate_credentials(self) -> None:
        hosts = self.hosts
        _, cluster_ca, start, finish, passwords = blocks("docs/security/security.md")
        hosts.run("cp -r cluster old\n" + cluster_ca)
        for step in (start, finish):
            hosts.run(step)
            self.queue.wait_for_progress()
            hosts.run(self.balance + self.monitor)
            self.queue.load_ca()
        hosts.run(passwords)
        for option, error in (("--cacert old/tls-ca.crt", "certificate"),
                              ("--user backup --token-file old/backup.password", "WRONGPASS")):
            self.assertIn(error, hosts.run(f"! crabcache cluster status {option} 2>&1"))
        installed = hosts.run("ssh cache4 cat /etc/crabcache/ca.crt")
        self.assertNotIn((self.dir / "old/ca/ca.crt").read_text(), installed)

    def check_scheduled_backup(self, host: str) -> None:
        """The timer makes up for a night that it has missed."""
        self.hosts.run(f"""ssh {host} 'set -e; timer=crabcache-backup.timer
            systemctl is-enabled $timer; systemctl is-active $timer; systemctl stop $timer crabcache-backup
            rm -f /var/lib/crabcache-backups/*.crab
            mkdir /etc/systemd/system/$timer.d
            printf "[Timer]\\nRandomizedDelaySec=0\\n" > /etc/systemd/system/$timer.d/now.conf
            touch -d "2 days ago" /var/lib/systemd/timers/stamp-$timer
            systemctl daemon-reload; systemctl start $timer'""")
        self.hosts.until(f"ssh {host} 'ls /var/lib/crabcache-backups/*.crab'")

    def prometheus(self, path: str) -> str:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.hosts.addresses['monitor']}:9090/api/v1/{path}", timeout=60) as reply:
            return reply.read().decode()

    def scraped(self) -> dict[str, str]:
        try:
            targets = json.loads(self.prometheus("targets"))["data"]["activeTargets"]
        except OSError:
            return {}
        return {target["labels"]["instance"]: target["health"] for target in targets}
