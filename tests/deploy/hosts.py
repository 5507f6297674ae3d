"""Hosts that run systemd, as containers on a network without a route to the outside."""

import os
import tarfile
from pathlib import Path

from support import BINARY, ROOT, Case, attempt, run, until

# With these, a stall of a busy machine is not a failure.
STEADY = ("CRABCACHE_TEST_HEARTBEAT_MS=1000", "CRABCACHE_TEST_LEASE_MS=10000", "CRABCACHE_TEST_IN_SYNC_TIMEOUT_MS=4000")
# Stand-ins that reach the containers through Docker.
SSH = """#!/bin/sh
while [ "${1#-}" != "$1" ]; do shift; done
host=$1
shift
exec docker exec -i -w /root "$HOSTS_PREFIX-$host" sh -c "$*"
"""
SCP = """#!/bin/bash
set -e
to=${*: -1}
for from in "${@:1:$#-1}"; do
    path=${from#*:} name=${to#*:}
    case $from in
        *:*) ssh "${from%%:*}" cat "$path" > "$to/${path##*/}" ;;
        *) ssh "${to%%:*}" "cat > ${name:-${path##*/}}" < "$from" ;;
    esac
done
"""


class Hosts:
    """The hosts, and a workstation whose home is the test's directory."""

    def __init__(self, case: Case, *names: str) -> None:
        self.dir, self.prefix = case.dir, f"crabcache-hosts-{os.getpid()}"
        network = f"10.213.{os.getpid() % 256}"
        self.addresses = {name: f"{network}.{number}" for number, name in enumerate(names, 11)}
        lines = [f"{address} {name}\n" for name, address in self.addresses.items()]
        (self.dir / "hosts").write_text("127.0.0.1 localhost\n" + "".join(lines))
        (self.dir / "hosts").chmod(0o644)
        (self.dir / "bin").mkdir()
        (self.dir / "bin/crabcache").symlink_to(BINARY)
        for name, script in (("ssh", SSH), ("scp", SCP)):
            (self.dir / "bin" / name).write_text(script)
            (self.dir / "bin" / name).chmod(0o755)
        with tarfile.open(self.dir / "root.tar", "w") as root:
            for link in filter(Path.is_symlink, map(Path, ("/bin", "/sbin", "/lib", "/lib64"))):
                root.add(link)
            root.add(ROOT / "tests/deploy/host.sh", "host.sh")
        run("docker", "import", self.dir / "root.tar", self.prefix)
        case.addCleanup(attempt, "docker", "rmi", self.prefix)
        run("docker", "network", "create", "--internal", "--subnet", f"{network}.0/24", self.prefix)
        case.addCleanup(attempt, "docker", "network", "rm", self.prefix)
        case.addCleanup(attempt, "docker", "rm", "--force", "--volumes", *self.containers(*names))
        for name, address in self.addresses.items():
            run("docker", "create", "--name", *self.containers(name), "--hostname", name,
                "--network", self.prefix, "--ip", address, "--env", "container=docker",
                "--cap-add", "SYS_ADMIN", "--security-opt", "apparmor=unconfined", "--cgroupns", "private",
                "--tmpfs", "/run", "--volume", "/var", "--volume", "/usr:/usr:ro",
                "--volume", f"{self.dir}/hosts:/etc/hosts:ro", self.prefix, "/host.sh", *STEADY)
        self.boot(*names)

    def containers(self, *names: str) -> list[str]:
        return [f"{self.prefix}-{name}" for name in names]

    def boot(self, *names: str) -> None:
        run("docker", "start", *self.containers(*names))
        for name in names:
            self.until(f"ssh {name} systemctl is-active multi-user.target")

    def kill(self, *names: str) -> None:
        """Ends all processes at once. Unlike a power cut, this keeps what the kernel has cached."""
        run("docker", "kill", *self.containers(*names))
        run("docker", "wait", *self.containers(*names))

    def command(self, script: str) -> list[str]:
        prelude = (f"mount --bind hosts /etc/hosts; export PATH=$PWD/bin:$PATH HOSTS_PREFIX={self.prefix}\n"
                   "[ ! -e cluster/admin.env ] || . cluster/admin.env\n")
        return ["timeout", "900", "unshare", "--mount", f"--wd={self.dir}", "bash", "-ec", prelude + script]

    def run(self, script: str) -> str:
        """Runs a script on the workstation, logged in to the cluster once there is one."""
        return run(*self.command(script))

    def until(self, script: str) -> None:
        until(script, lambda: attempt(*self.command(script)).returncode == 0, step=1)
