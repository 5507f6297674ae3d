"""Spans as a collector receives them, decoded with OpenTelemetry's own definitions."""

import contextlib
import http.client
import http.server
import socket
import threading
from types import SimpleNamespace

import redis
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from support import BINARY, PATIENCE, Case, Cluster, free_port, is_listening, until


def attributes(message):
    return {one.key: getattr(one.value, one.value.WhichOneof("value")) for one in message.attributes}


def traceparent(trace, flags="01"):
    return f"00-{trace:032x}-{7:016x}-{flags}"


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        assert (self.path, self.headers["x-key"]) == ("/v1/traces", "a=b")
        request = ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["Content-Length"])))
        (batch,) = request.resource_spans
        self.server.spans += [
            SimpleNamespace(
                node=attributes(batch.resource)["service.instance.id"], name=span.name, attributes=attributes(span),
                trace=int.from_bytes(span.trace_id), id=int.from_bytes(span.span_id),
                parent=int.from_bytes(span.parent_span_id))
            for span in batch.scope_spans[0].spans
        ]
        self.send_response_only(200)
        self.end_headers()


class Tracing(Case):
    def start_cluster(self):
        self.receiver = self.enterContext(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver))
        self.receiver.spans = []
        threading.Thread(target=self.receiver.serve_forever).start()
        self.addCleanup(self.receiver.shutdown)
        return Cluster(self, f"trace.endpoint=http://127.0.0.1:{self.receiver.server_port}",
                       "trace.sample=0", "trace.headers=x-key=a=b", "slowlog.threshold=off")

    def spans(self, **fields):
        return [span for span in self.receiver.spans if fields.items() <= vars(span).items()]

    def span(self, **fields):
        return until(fields, lambda: self.spans(**fields))[0]

    def event(self, name, node):
        return until(name, lambda: [it for it in self.spans(name=name) if it.attributes["crabcache.node"] == node])[-1]

    def test_failover_join_and_move_are_one_trace_each(self):
        cluster = self.start_cluster()
        cluster.start(4)
        join = self.event("join", 4)
        self.span(trace=join.trace, parent=join.id, node="node-1")
        move = self.span(name="move", parent=0)
        until("both sides", lambda: len({span.node for span in self.spans(trace=move.trace, parent=move.id)}) > 1)
        self.receiver.spans.clear()
        cluster.processes[3].kill()
        failover = self.event("failover", 3)
        parts = [self.span(trace=failover.trace, parent=failover.id, node=f"node-{node}") for node in (1, 2, 4)]
        self.assertEqual(self.spans(trace=failover.trace, parent=0), [failover])
        self.assertGreater(sum(part.attributes["crabcache.groups.promoted"] for part in parts), 0)

    def test_requests_continue_their_callers_traces(self):
        ports = self.start_cluster().ports[1]
        client = self.enterContext(redis.Redis("127.0.0.1", ports["server.forward_port"],
                                               socket_timeout=PATIENCE))
        api = self.enterContext(contextlib.closing(http.client.HTTPConnection("127.0.0.1", ports["api.port"])))
        for number in range(30):
            for header in (traceparent(9, "00"), "invalid", traceparent(1)):
                api.request("PUT", f"/v1/keys/secret-{number}", "secret", {"traceparent": header})
                api.getresponse().read()
            client.execute_command("CLIENT TRACE", traceparent(2))
            client.get(f"secret-{number}")
            client.strlen(f"secret-{number}")
            client.execute_command("CLIENT TRACE", traceparent(3))
            client.pipeline().get(f"secret-{number}").execute()
        remote = self.span(trace=1, name="execute forwarded")
        self.assertNotEqual(remote.node, "node-1")
        self.span(id=self.span(id=remote.parent, node="node-1").parent, name="PUT /v1/keys/{key}", parent=7)
        self.span(trace=2, name="GET", parent=7)
        self.span(id=self.span(trace=2, name="execute forwarded").parent, name="forward GET", parent=7)
        self.span(trace=3, name="EXEC", parent=7)
        self.span(trace=3, name="execute forwarded")
        self.assertRaisesRegex(redis.ResponseError, "traceparent", client.execute_command, "CLIENT TRACE", "x")
        with redis.Redis("127.0.0.1", ports["server.port"], socket_timeout=PATIENCE) as node:
            node.config_set("slowlog-log-slower-than", 0)
        client.echo("secret")
        self.span(name="slow ECHO", parent=0)
        self.assertEqual(self.spans(trace=9), [])
        self.assertNotRegex(str(self.spans()), "secret|STRLEN")

    def test_a_stalled_collector_blocks_neither_clients_nor_shutdown(self):
        stalled, port = self.enterContext(socket.create_server(("127.0.0.1", 0))), free_port()
        node = self.spawn("node", BINARY, f"--set=server.port={port}", "--set=http.port=0", "--set=slowlog.threshold=0s",
                          f"--set=trace.endpoint=http://127.0.0.1:{stalled.getsockname()[1]}")
        until("the node", lambda: is_listening(port))
        with redis.Redis("127.0.0.1", port, socket_timeout=30) as client:
            self.assertEqual([client.incr("a") for _ in range(6000)][-1], 6000)
        until("the warning", lambda: "cannot export spans" in (self.dir / "node.log").read_text())
        node.terminate()
        self.assertEqual(node.wait(30), 0)
