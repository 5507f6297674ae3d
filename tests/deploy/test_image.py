"""Building the image from a checkout, and running a single node from it."""

import http.client
import os
import re
import shlex
import shutil
import socket
from pathlib import Path

from support import (
    BINARY,
    PATIENCE,
    ROOT,
    Case,
    attempt,
    compose_environment,
    documented,
    find_compose,
    free_port,
    image,
    require,
    require_docker,
    require_that,
    run,
    until,
)

# The "binary" that this cargo builds is a record of its arguments.
STUBS = {
    "rustc": "echo host: any",
    "cargo": "mkdir -p target/any/release && echo compiling-now\n"
             'echo "$CRABCACHE_COMMIT $*" > target/any/release/crabcache',
}


def compiled_files():
    """Returns the files of this checkout from which Cargo built the binary."""
    info = Path(f"{BINARY}.d")
    require_that(info.exists(), f"{info}, which `cargo build` writes")
    paths = {Path(word).resolve() for word in shlex.split(info.read_text())[1:]}
    require_that(ROOT / "src/main.rs" in paths, "a binary that was built from this checkout")
    # A build can do without the commit and the linter's settings, and makes its own output.
    optional = (ROOT / ".git", ROOT / ".clippy.toml", BINARY.parent)
    return sorted(path.relative_to(ROOT) for path in paths
                  if path.is_relative_to(ROOT) and not any(map(path.is_relative_to, optional)))


class Build(Case):
    def setUp(self):
        super().setUp()
        require_docker()
        self.name = f"crabcache-build-{os.getpid()}"
        self.addCleanup(attempt, "docker", "rmi", self.name, f"{self.name}-base")

    def extract(self, path):
        container = run("docker", "create", self.name, "unused").strip()
        self.addCleanup(run, "docker", "rm", container)
        run("docker", "cp", f"{container}:/{path}", self.dir)
        return self.dir / path

    def test_copied_files_are_enough_to_build(self):
        require("cargo", "rustc")
        run("docker", "build", "-f", "docker/Dockerfile", "--target", "source", "-t", self.name,
            ".", cwd=ROOT)
        source, host = self.extract("src"), run("rustc", "--print", "host-tuple").strip()
        # Unlike `cargo metadata`, this rejects a manifest with a target that it cannot find.
        run("cargo", "fetch", "--locked", "--target", host, cwd=source)
        self.assertEqual([path for path in compiled_files() if not (source / path).exists()], [])

    def stub_toolchain(self):
        """Makes a base image in which the Dockerfile runs without compiling anything."""
        base = self.dir / "base"
        (base / "bin").mkdir(parents=True)
        for program in map(shutil.which, ("sh", "sed", "mkdir", "cp")):
            shutil.copy(program, base / "bin")
            run("cp", "--parents", "-L", *re.findall(r"/\S+", run("ldd", program)), base)
        for name, script in STUBS.items():
            (base / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
            (base / "bin" / name).chmod(0o755)
        run("tar", "-C", base, "-cf", f"{base}.tar", ".")
        run("docker", "import", f"{base}.tar", f"{self.name}-base")
        return f"{self.name}-base"

    def check_build(self, *tool, services=(), **variables):
        """Creates the containers from files with Windows line endings, with no image present."""
        (self.dir / "docker").mkdir()
        for name in (".dockerignore", "LICENSE", "NOTICE", "docker/.env", "docker/Dockerfile",
                     "docker/compose.yaml"):
            text = (ROOT / name).read_text().replace("crabcache:latest", self.name)
            (self.dir / name).write_text(text, newline="\r\n")
        variables |= {"CRABCACHE_BASE_IMAGE": self.stub_toolchain(), "CRABCACHE_COMMIT": self.name}
        compose = (*tool, "-p", self.name, "-f", self.dir / "docker/compose.yaml")
        self.addCleanup(run, *compose, "down", "--volumes", env=variables)
        done = attempt(*compose, "up", "--no-start", *services, env=variables)
        output = done.stdout + done.stderr
        self.assertEqual((done.returncode, output.count("compiling-now")), (0, 1), output)
        self.assertNotIn("Pulling", output)
        self.assertIn(f"{self.name} build --profile release", self.extract("crabcache").read_text())

    def test_compose_builds_once_and_pulls_nothing(self):
        self.check_build("docker", "compose", DOCKER_BUILDKIT=1, **compose_environment())

    def test_compose_1_builds_once_and_pulls_nothing(self):
        # Version 1 would wait for `ca` to finish before it created a node.
        self.check_build(find_compose(is_legacy=True), services=["ca"], DOCKER_BUILDKIT=0)

    def test_a_named_image_may_be_pulled(self):
        text = run("docker", "compose", "-f", ROOT / "docker/compose.yaml", "config",
                   env={**compose_environment(), "CRABCACHE_IMAGE": "other"})
        self.assertEqual(set(re.findall(r"pull_policy: (\w+)", text)), {"missing"})


class SingleNode(Case):
    def setUp(self):
        super().setUp()
        require("redis-cli")
        self.port, self.http_port = free_port(), free_port()
        self.volume = f"crabcache-test-{os.getpid()}"
        # Commands run as printed, except for names and host ports that the user may have in use.
        self.replacements = {
            "crabcache": image(), "crabcache-data:/data": f"{self.volume}:/data",
            "127.0.0.1:7001:7001": f"127.0.0.1:{self.port}:7001",
            "127.0.0.1:9090:9090": f"127.0.0.1:{self.http_port}:9090", "cache": self.volume,
        }

    def command(self, *words):
        return run(*(self.replacements.get(word, word) for word in words)).strip()

    def start(self, *words):
        """Starts a container, and returns its log once the node is ready."""
        self.node = self.command(*words)
        self.addCleanup(run, "docker", "rm", "--force", self.node)
        check = ("docker", "exec", self.node, "/crabcache", "healthcheck", "--ready")
        until("the node", lambda: attempt(*check).returncode == 0)
        return attempt("docker", "logs", self.node).stderr

    def redis(self, *words):
        return attempt("redis-cli", "-p", self.port, *words).stdout.strip()

    def test_volume_keeps_data_and_dashboard_is_reachable(self):
        self.addCleanup(run, "docker", "volume", "rm", self.volume)
        command = documented("docker/README.md", "docker run", "/data")
        self.assertNotIn("__BIND", self.start(*command))
        self.assertIn("NOAUTH", self.redis("get", "hello"))
        self.assertEqual(self.redis("-a", "change-me", "set", "hello", "world"), "OK")
        self.assertEqual(self.command(*documented("docker/README.md", "docker exec")), "world")
        run("docker", "stop", "-t", PATIENCE, self.node)
        run("docker", "rename", self.node, f"{self.volume}-stopped")
        self.start(*command)
        self.assertEqual(self.redis("-a", "change-me", "get", "hello"), "world")
        dashboard = http.client.HTTPConnection("127.0.0.1", self.http_port, PATIENCE)
        self.addCleanup(dashboard.close)
        dashboard.request("GET", "/dashboard")
        self.assertEqual(dashboard.getresponse().status, 200)

    def test_export_has_a_directory_for_its_temporary_file(self):
        self.start("docker", "run", "-d", "crabcache")
        run("docker", "exec", self.node, "/crabcache", "cli", "set", "hello", "world")
        export = f"docker exec {self.node} /crabcache export --rdb - > {self.dir}/dump.rdb"
        run("sh", "-c", export)
        self.assertIn(b"world", (self.dir / "dump.rdb").read_bytes())

    def test_unconfigured_node_stays_closed_and_names_the_settings(self):
        log = self.start("docker", "run", "-d", "-p", "127.0.0.1:7001:7001", "crabcache")
        self.assertRegex(log, "WARN.*CRABCACHE_SERVER__BIND=0.0.0.0.*CRABCACHE_SERVER__TOKENS")
        self.assertIn("CRABCACHE_HTTP__BIND=0.0.0.0", log)
        self.assertEqual(self.redis("ping"), "")

    def test_image_does_not_override_a_mounted_file(self):
        file = self.dir / "node.toml"
        file.write_text('[server]\nbind = "127.0.0.1"\ntokens = ["secret"]\n')
        file.chmod(0o644)
        log = self.start("docker", "run", "-d", "-p", "127.0.0.1:7001:7001",
                         "-v", f"{file}:/node.toml:ro", "crabcache", "--config", "/node.toml")
        self.assertNotIn("SERVER__BIND", log)
        self.assertEqual(self.redis("ping"), "")

    def test_default_limit_fits_a_small_container(self):
        self.start("docker", "run", "-d", "--memory", "256m", "--memory-swap", "256m",
                   "-e", "CRABCACHE_SERVER__BIND=0.0.0.0", "-e", "CRABCACHE_SERVER__TOKENS=secret",
                   "-p", "127.0.0.1:7001:7001", "crabcache")
        client = socket.create_connection(("127.0.0.1", int(self.port)), int(PATIENCE))
        self.addCleanup(client.close)
        replies = client.makefile("rb")

        def execute(commands):
            for start in range(0, len(commands), 100):
                batch = commands[start:start + 100]
                client.sendall("".join(f"{command}\r\n" for command in batch).encode())
                last = [replies.readline() for _ in batch][-1]
            return last

        execute(["AUTH secret", "CLIENT TRACKING ON"])
        self.assertEqual(self.redis("-a", "secret", "config", "get", "maxmemory"),
                         f"maxmemory\n{176 << 20}")
        # Strings replace all hashes but every eighth, and then a client tracks and watches names.
        execute([f"HSET h:{i} data {0:03000} user {i}" for i in range(57_000)])
        for turn in range(8):
            execute([f"HEXISTS h:{i} user" for i in range(0, 57_000, 8)])
            execute([f"SET s:{turn}:{i} {0:01000}" for i in range(30_000)])
        execute([f"EXISTS {i:01000}" for i in range(100_000)])
        self.assertIn(b"too many keys", execute([f"WATCH {i:030000}" for i in range(3000)]))
        self.assertEqual(execute(["PING"]), b"+PONG\r\n")
