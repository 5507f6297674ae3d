"""Runs the procedures of docs/operate/standby.md on two clusters from docs/start/production.md."""

import re
import time

from hosts import Hosts
from support import (
    BINARY,
    PATIENCE,
    ROOT,
    Case,
    attempt,
    report,
    require,
    require_docker,
    run,
)

PAGE = (ROOT / "docs/operate/standby.md").read_text()
GUIDE = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/start/production.md").read_text(), re.DOTALL)
PEERS = {"east": "west", "west": "east"}
PASSWORDS = "APP_PASSWORD=0f3a9c1d77e24b65 EAST_PASSWORD=5be1c07a92d3 WEST_PASSWORD=c48f216e0ab7"
# The commands of the page that name a cluster, without `crabcache` and their comments.
COMMANDS = set(re.findall(r"^ *crabcache (.*-[au] (?:east|west):7001.*?)(?: +#.*)?$", PAGE, re.MULTILINE))
DATA = "/var/lib/crabcache"


def nodes(region: str) -> list[str]:
    return [f"{region}-{number}" for number in (1, 2, 3)]


def guide(containing: str, region: str) -> str:
    """A block of the production guide, with the hosts of a region."""
    return re.sub(r"\bcache(\d)", rf"{region}-\1", next(block for block in GUIDE if containing in block))


class Standby(Case):
    def test_every_procedure_works_on_production_clusters(self) -> None:
        require("curl", "dpkg-shlibdeps", "haproxy", "systemctl")
        require_docker()
        self.unused, self.serial = set(COMMANDS), 0
        # The jobs that the queue must have.
        self.jobs: list[str] = []
        for procedure in (self.install, self.set_up, self.drill, self.evictions, self.power_cuts, self.outage,
                          self.lost_data, self.formed_again, self.end_pairing):
            since = time.monotonic()
            procedure()
            report(procedure.__name__, since)
        self.assertEqual(self.unused, set())

    def expect(self, region: str, script: str, text: str = "", code: int = 0) -> None:
        """Repeats a script as a region's admin, until it has this exit code and prints this text."""
        deadline = time.monotonic() + PATIENCE
        while True:
            done = attempt(*self.hosts.command(f"cd {region}; . cluster/admin.env; {PASSWORDS}\n{script}"))
            if done.returncode == code and text in done.stdout + done.stderr:
                return
            self.assertLess(time.monotonic(), deadline, done)
            time.sleep(0.5)

    def documented(self, command: str, region: str, text: str = "", code: int = 0, first: str = ":") -> None:
        (line,) = (line for line in COMMANDS if re.match(f"{command} -[au] {region}:7001", line))
        self.unused.discard(line)
        self.expect(region, f"{first}; crabcache {line}", text, code)

    def on_nodes(self, region: str, script: str) -> None:
        self.hosts.run(f"echo {' '.join(nodes(region))} | xargs -n 1 | xargs -P 3 -I HOST ssh HOST '{script}'")

    def add_job(self, active: str) -> None:
        """Writes through the load balancer. Only the active cluster's CA is trusted."""
        self.serial += 1
        self.expect(active, "CRABCACHE_USER=app CRABCACHE_TOKEN=$APP_PASSWORD "
                            f"crabcache cli -e -u balancer:6380 ZADD jobs {self.serial} job{self.serial}")
        self.jobs.append(f"job{self.serial}")

    def check_jobs(self, region: str) -> None:
        self.expect(region, f"echo [ $(crabcache cli -e -u {region}:7401 ZRANGE jobs 0 -1) ]", f"[ {' '.join(self.jobs)} ]")

    def check_following(self, standby: str) -> None:
        self.add_job(PEERS[standby])
        self.documented("standby status", standby)
        for region in PEERS:
            self.check_jobs(region)
        self.expect(standby, f"crabcache cli -e -u {standby}:7401 DEL missing", "READONLY", 1)

    def check_finding(self, region: str, code: str) -> None:
        self.expect(region, "crabcache cluster status --json || true", code)

    def install(self) -> None:
        run(ROOT / "config/packages/build.sh", "deb", env={"BINARY": BINARY, "OUT": self.dir, "DEB_COMPRESSION": "zstd"})
        self.hosts = Hosts(self, *nodes("east"), *nodes("west"), "balancer")
        for region in PEERS:
            with (self.dir / "hosts").open("a") as names:
                names.write(f"{self.hosts.addresses[f'{region}-1']} {region}\n")
            init = guide("cluster init", region).replace("--tls-names balancer", f"--tls-names balancer,{region}")
            init = init.replace("4GiB", "64MiB --set server.workers=1 --set wal.segment_bytes=4MiB")
            self.hosts.run(f"mkdir {region}; ln crabcache_*.deb {region}; cd {region}\n{init}{guide('dpkg -i', region)}")
            self.create_users(region)

    def create_users(self, region: str) -> None:
        self.expect(region, "crabcache cluster config set resync_rate 0 moves_max 1024")
        self.expect(region, guide("ACL SETUSER app", region))
        self.documented("cli", region, "OK")

    def set_up(self) -> None:
        for region, peer in PEERS.items():
            settings = PAGE.split("```toml")[1].split("```")[0].replace("east", peer)
            for file in self.dir.glob(f"{region}/cluster/node-*/crabcache.toml"):
                file.write_text(file.read_text() + settings)
            for host in nodes(region):
                put = f"ssh {host} install -o crabcache -m 600 /dev/stdin /etc/crabcache/{peer}"
                self.hosts.run(f"{PASSWORDS}; echo ${peer.upper()}_PASSWORD | {put}-password\n"
                               f"{put}-ca.crt < {peer}/cluster/tls-ca.crt")
            self.hosts.run(f"{region}/cluster/deploy.sh")
        for pair in zip(nodes("east"), nodes("west"), strict=True):
            self.hosts.run(f"echo {' '.join(pair)} | xargs -n 1 | xargs -P 2 -I HOST ssh HOST systemctl restart crabcache")
            for region, host in zip(PEERS, pair, strict=True):
                self.expect(region, f"curl -fsS --noproxy '*' --cacert cluster/tls-ca.crt https://{host}:9090/ready")
        self.documented("standby follow", "west")
        self.start_load_balancer()
        self.check_following("west")

    def start_load_balancer(self) -> None:
        check = next(line for line in PAGE.splitlines() if line.startswith("option httpchk"))
        text = (self.dir / "east/cluster/haproxy.cfg").read_text().replace("option httpchk GET /ready\n", f"{check}\n")
        text = re.sub(r" +(use-)?server node.*\n", lambda line: line[0] + re.sub("east|node", "west", line[0]), text)
        (self.dir / "haproxy.cfg").write_text(text)
        self.hosts.run("cat */cluster/tls-ca.crt > tls-ca.crt\n" + guide("/etc/haproxy", "east").replace("cluster/", ""))

    def drill(self) -> None:
        for region in ("west", "east"):
            self.documented("standby switchover", region, "active")
            self.check_following(PEERS[region])

    def evict_on_standby(self) -> None:
        entries = " ".join(f"entry:{number} 1" for number in range(600))
        self.expect("west", "crabcache cluster config set memory.max_items 200")
        self.expect("east", f"crabcache cli -e -u east:7201 MSET {entries}")
        self.documented("standby status", "west", "would lose the evicted keys")
        self.documented("standby switchover", "west", "--accept-data-loss", 1)
        self.expect("west", "crabcache cluster config set memory.max_items 1000000")

    def evictions(self) -> None:
        self.evict_on_standby()
        self.documented("standby detach", "west")
        self.documented("standby follow --discard", "west")
        self.check_following("west")
        self.expect("west", "crabcache cli -e -u west:7201 DBSIZE", "600")
        self.evict_on_standby()
        self.documented("standby switchover --accept-data-loss", "west", "active")
        self.check_following("east")
        self.documented("standby switchover", "east", "active")
        self.check_following("west")

    def power_cuts(self) -> None:
        self.hosts.kill(*nodes("west"))
        self.add_job("east")
        self.hosts.boot(*nodes("west"))
        self.check_following("west")
        self.hosts.kill(*nodes("east"), *nodes("west"))
        self.hosts.boot(*nodes("east"), "west-1", "west-2")
        self.expect("west", "crabcache cluster recover --accept-data-loss; crabcache standby status")
        self.check_following("west")
        self.hosts.boot("west-3")
        self.expect("west", "crabcache cluster status")

    def outage(self) -> None:
        """Neither cluster can tell the other of the promotion, until their users are repaired."""
        self.expect("east", "crabcache cli -e ACL SETUSER standby '-standby|change'")
        self.expect("west", "crabcache cli -e ACL SETUSER standby off")
        self.documented("standby promote --accept-data-loss --flush 0", "west", "responds and is active", 1)
        self.hosts.kill(*nodes("east"))
        self.documented("standby promote", "west", "a promotion would lose", 1)
        self.documented("standby promote --accept-data-loss --flush 0", "west", "active")
        self.expect("west", "crabcache cli -e -u west:7201 DBSIZE | grep -x 0")
        self.add_job("west")
        self.hosts.boot(*nodes("east"))
        self.check_finding("west", "standby_both_active")
        for region in PEERS:
            self.documented("cli", region, "OK")
        self.fail_back()

    def fail_back(self) -> None:
        self.check_finding("east", "standby_promoted")
        # A node may not report its new role yet, and `backup` overwrites no file of an earlier attempt.
        self.documented("backup --to east-backup", "east", "superseded", first="rm -f east-backup")
        self.hosts.run("crabcache restore --verify-only --from east/east-backup; rm east/east-backup")
        self.documented("standby follow --discard", "east")
        self.documented("standby status", "east")
        self.documented("standby switchover", "east", "active")
        self.check_following("west")

    def replace_data(self, region: str, script: str) -> None:
        self.on_nodes(region, "systemctl stop --no-block crabcache; systemctl kill -s KILL crabcache; systemctl stop crabcache")
        self.on_nodes(region, f"{script} && systemctl start --no-block crabcache")

    def restore_image(self) -> None:
        self.replace_data("east", f"rm -r {DATA} && cp -a image {DATA}")

    def check_diverged(self) -> None:
        self.check_finding("west", "standby_diverged")
        self.documented("standby status", "west", "1 key here, 1 in the same groups", 1)
        self.check_jobs("west")

    def lost_data(self) -> None:
        self.on_nodes("east", f"systemctl kill -s STOP crabcache; cp -a {DATA} image; systemctl kill -s CONT crabcache")
        self.check_following("west")
        # While `west` cannot log in, `east` writes past its position and restarts a second time.
        self.on_nodes("west", "mv /etc/crabcache/east-password .")
        self.restore_image()
        self.expect("east", "crabcache cli -e -u east:7401 -r 20 ZINCRBY jobs -1 job1")
        self.replace_data("east", "true")
        self.on_nodes("west", "mv east-password /etc/crabcache")
        self.check_diverged()
        self.documented("standby follow --discard", "west")
        self.jobs.pop()
        self.check_following("west")
        self.restore_image()
        self.check_diverged()
        self.hosts.kill(*nodes("east"))
        self.documented("standby promote --accept-data-loss", "west", "active")
        self.hosts.boot(*nodes("east"))
        self.fail_back()

    def formed_again(self) -> None:
        self.replace_data("west", f"rm -r {DATA}")
        self.check_finding("west", "standby_both_active")
        self.create_users("west")
        self.documented("standby follow --discard", "west")
        self.check_following("west")

    def end_pairing(self) -> None:
        self.documented("standby detach", "west")
        self.documented("standby promote --accept-data-loss", "west", "standby detach", 1)
        self.documented("standby detach", "east")
        self.documented("standby promote --accept-data-loss", "west", "active")
        for region in PEERS:
            self.check_jobs(region)
            self.expect(region, f"crabcache cli -e -u {region}:7401 SET alone 1")
