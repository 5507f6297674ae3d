"""The training load for profile-guided optimization."""

import socket

from support import BINARY, ROOT, Case, attempt, is_listening, require, run

TRAIN = ROOT / "config/packages/train.sh"
BASE = 23040


class Training(Case):
    def setUp(self):
        super().setUp()
        require("redis-benchmark", "redis-cli")

    def test_all_steps_run_and_ignore_the_callers_settings(self):
        settings = {"PORT_BASE": BASE, "REQUESTS": 800, "CRABCACHE_DATA__DIR": self.dir}
        self.assertIn("training on a cluster", run(TRAIN, BINARY, env=settings))
        self.assertFalse(is_listening(BASE + 1))
        self.assertEqual(list(self.dir.iterdir()), [])

    def test_another_server_on_the_port_receives_nothing(self):
        with socket.create_server(("127.0.0.1", BASE + 1)) as other:
            done = attempt(TRAIN, BINARY, env={"PORT_BASE": BASE})
            self.assertEqual(done.returncode, 1)
            self.assertIn("PORT_BASE=N selects other ports", done.stderr)
            other.setblocking(False)
            self.assertRaises(BlockingIOError, other.accept)
