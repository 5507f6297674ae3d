#!/usr/bin/env python3
"""Time from PUBLISH until a message is in the socket of each of 1,000 subscribers.

    benches/messages.py 7001 7002 7003      # ports on this machine, such as those of the demo

The kernel stamps each message when it arrives, and the sockets are read afterwards, so that this
program neither delays the servers nor counts its own time.
"""
import resource
import socket
import struct
import sys
import time

from compare_load import encode

SUBSCRIBERS, MESSAGES, PAUSE_SECONDS = 1000, 200, 0.05
# Linux's number, which Python has no name for.
SO_TIMESTAMPNS = 35


def connect(port):
    return socket.create_connection(("127.0.0.1", port), timeout=10)


def main(ports):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    subscribers = [connect(ports[i % len(ports)]) for i in range(SUBSCRIBERS)]
    for subscriber in subscribers:
        subscriber.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        subscriber.sendall(encode(b"SUBSCRIBE", b"benchmark"))
        subscriber.recv(256)
    publisher, millis = connect(ports[0]), []
    time.sleep(1)
    for number in range(MESSAGES):
        message, sent = b"%016d" % number, time.time_ns()
        publisher.sendall(encode(b"PUBLISH", b"benchmark", message))
        time.sleep(PAUSE_SECONDS)
        publisher.recv(256)
        for subscriber in subscribers:
            received, [(_, _, stamp)], _, _ = subscriber.recvmsg(256, 64)
            if message not in received:
                sys.exit(f"message {number} was lost: {received}")
            seconds, nanos = struct.unpack("ll", stamp)
            millis.append((seconds * 10**9 + nanos - sent) / 1e6)
    millis.sort()
    median, p99 = millis[len(millis) // 2], millis[len(millis) * 99 // 100]
    print(f"{len(millis)} received: median {median:.1f} ms, p99 {p99:.1f} ms")


if __name__ == "__main__":
    main([int(port) for port in sys.argv[1:]] or sys.exit(__doc__))
