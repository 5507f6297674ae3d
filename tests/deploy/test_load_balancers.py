"""The examples of config/load-balancers in front of a cluster that moves a database or loses a node."""

import contextlib
import re
import select
import socket
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from support import ROOT, Case, Cluster, free_port, require, require_that, until

STREAM_MODULE = Path("/usr/lib/nginx/modules/ngx_stream_module.so")


def connect(port: int) -> redis.Redis:
    return redis.Redis("127.0.0.1", port, retry=Retry(NoBackoff(), 0), socket_timeout=5)


def serves(port):
    """Whether ten concurrent connections work at their first attempt."""
    with contextlib.suppress(redis.RedisError), contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(port)) for _ in range(10)]
        return all(client.incr(f"key:{number}") for number, client in enumerate(clients))
    return False


def nodes_reached(port: int) -> set[int]:
    """The nodes that ten concurrent connections reach. A client's ID ends in the number of its node."""
    with contextlib.suppress(redis.RedisError), contextlib.ExitStack() as stack:
        return {stack.enter_context(connect(port)).client_id() % 1000 for _ in range(10)}
    return set()


class LoadBalancers(Case):
    def configure(self, name, cluster, prefix=""):
        """Writes an example with this test's addresses, and returns its ports."""
        def backend(found):
            ports = cluster.ports[int(found[1])]
            port = ports[{"7201": "server.forward_port", "7401": "server.standalone_port"}[found[2]]]
            return f"127.0.0.1:{port}" + (f" port {ports['http.port']}" if found[3] else "")

        text = re.sub(r"crab(\d):(\d+)( port 9090)?", backend, (ROOT / "config/load-balancers" / name).read_text())
        ports = {"6379": free_port(), "6380": free_port()}
        text = re.sub(r"0\.0\.0\.0:(\d+)", lambda found: f"127.0.0.1:{ports[found[1]]}", text)
        (self.dir / name).write_text(prefix + text)
        return list(ports.values())

    def test_clients_are_served_after_a_node_is_killed(self):
        require("haproxy", "nginx")
        require_that(STREAM_MODULE.exists(), "the stream module of nginx")
        cluster = Cluster(self)
        main = f"load_module {STREAM_MODULE}; daemon off; master_process off; pid pid; events {{}}\n"
        ports = self.configure("haproxy.cfg", cluster) + self.configure("nginx.conf", cluster, main)
        self.spawn("haproxy", "haproxy", "-n", 100, "-f", self.dir / "haproxy.cfg")
        self.spawn("nginx", "nginx", "-e", "stderr", "-p", self.dir, "-c", self.dir / "nginx.conf")
        until("the load balancers", lambda: all(map(serves, ports)))
        cluster.processes[1].kill()
        cluster.processes[1].wait()
        until("service without node 1", lambda: all(map(serves, ports)))

    def test_haproxy_prefers_the_primary_and_keeps_connections_when_it_moves(self) -> None:
        require("haproxy")
        cluster = Cluster(self)
        _, port = self.configure("haproxy.cfg", cluster)
        # On a busy machine, a health check that times out would also close the connection.
        config = self.dir / "haproxy.cfg"
        config.write_text(config.read_text().replace("timeout connect 2s", "timeout connect 2s\n    timeout check 30s"))
        self.spawn("haproxy", "haproxy", "-n", 100, "-f", config)

        def move_to(node: int) -> None:
            until("the move", lambda: cluster.operate("move", "--db", 16, "--to", node).returncode == 0)
            until(f"connections to node {node}", lambda: nodes_reached(port) == {node})

        move_to(2)
        client = self.enterContext(connect(port))
        identity = client.client_id()
        move_to(3)
        self.assertEqual(client.client_id(), identity)

    def test_haproxy_uses_all_ready_nodes_while_none_passes_as_the_primary(self) -> None:
        require("haproxy")
        _, port = self.configure("haproxy.cfg", Cluster(self))
        config = self.dir / "haproxy.cfg"
        config.write_text(config.read_text().replace("primary=16", "primary=16&role=standby"))
        self.spawn("haproxy", "haproxy", "-n", 100, "-f", config)
        until("connections to all nodes", lambda: nodes_reached(port) == {1, 2, 3})

    def test_haproxy_keeps_connections_when_a_syn_is_lost(self) -> None:
        require("haproxy")
        cluster = Cluster(self)
        # The checks go to the real nodes, and the clients to this socket.
        backend = self.enterContext(socket.create_server(("127.0.0.1", 0), backlog=0))
        backend.settimeout(30)
        for ports in cluster.ports.values():
            ports["server.forward_port"] = backend.getsockname()[1]
        port, other = self.configure("haproxy.cfg", cluster)
        config = self.dir / "haproxy.cfg"
        text = re.sub(r" +server crab[23] .*\n", "", config.read_text(), count=2)
        config.write_text(text.replace("    mode tcp", "    mode tcp\n    timeout check 30s"))
        self.spawn("haproxy", "haproxy", "-n", 100, "-f", config)
        until("the load balancer", lambda: serves(other))

        def dial(target: int) -> socket.socket:
            return self.enterContext(socket.create_connection(("127.0.0.1", target), timeout=30))

        first, served = dial(port), self.enterContext(backend.accept()[0])
        # While this connection fills the backlog, Linux drops the SYN of the next one.
        dial(backend.getsockname()[1])
        second = dial(port)
        self.assertEqual(select.select([first, second], [], [], 0.3)[0], [])
        backend.accept()[0].close()
        self.enterContext(backend.accept()[0]).sendall(b"2")
        served.sendall(b"1")
        self.assertEqual((first.recv(1), second.recv(1)), (b"1", b"2"))
