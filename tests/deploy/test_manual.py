"""The manual's generated references, its site, and the commands of two of its pages."""

import functools
import html
import os
import re
import sys
from urllib.parse import unquote

from support import BINARY, ROOT, Case, Cluster, attempt, free_port, require, run, until

GENERATE = ROOT / "docs/tools/generate.py"
BUILD_SITE = ROOT / "docs/tools/build_site.py"


def start_node(case):
    """Starts a single node, and returns its client port and the URL of its HTTP port."""
    require("curl")
    port, http = free_port(), free_port()
    settings = (f"server.port={port}", f"http.port={http}", "server.workers=1", "memory.max_memory=1GiB")
    settings += (f"data.dir={case.dir / str(port)}",)
    case.spawn("node", BINARY, *(f"--set={one}" for one in settings))
    url = f"http://127.0.0.1:{http}"
    until("a ready node", lambda: attempt("curl", "-f", f"{url}/ready").returncode == 0)
    return port, url


class References(Case):
    def test_the_generated_pages_are_current(self):
        run(sys.executable, GENERATE, BINARY, "--output", self.dir)
        pages = list(self.dir.iterdir())
        self.assertEqual(len(pages), 4)
        outdated = [it.name for it in pages if it.read_text() != (ROOT / "docs/reference" / it.name).read_text()]
        self.assertEqual(outdated, [], f"run: docs/tools/generate.py {BINARY}")

    def test_the_metrics_are_those_that_nodes_export(self):
        page = (ROOT / "docs/reference/metrics.md").read_text()
        exported = run("curl", "-f", f"{start_node(self)[1]}/metrics")
        golden = (ROOT / "src/http/metrics_golden.txt").read_text()
        rows = {name: rest for name, *rest in re.findall(r"\| `(\w+)` \| (\w+) \| .*? \| (.*) \|", page)}
        for name, kind in re.findall(r"# TYPE (crabcache_\w+) (\w+)", exported + golden):
            self.assertEqual(rows[name][0], kind, name)
        # The page has links in place of paths, so compare the text before them.
        texts = re.findall(r"# HELP (crabcache_\w+) ([^;\n]+)", exported)
        self.assertGreater(len(texts), 50)
        for name, text in texts:
            self.assertIn(text, rows[name][1].replace("\\", ""), name)


class Site(Case):
    def setUp(self):
        super().setUp()
        require("mdbook")

    def test_every_page_is_built_and_its_links_work(self):
        run(sys.executable, BUILD_SITE, self.dir)
        read = functools.cache(lambda path: path.read_text())
        broken = []
        for source in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
            page = self.dir / source.relative_to(ROOT).with_suffix(".html")
            for link in re.findall(r'<(?:a|img) [^>]*?(?:href|src)="([^":]+)"', read(page)):
                file, _, anchor = unquote(html.unescape(link)).partition("#")
                target = (page.parent / file).resolve() if file else page
                if not target.is_file() or (anchor and f'id="{anchor}"' not in read(target)):
                    broken.append(f"{source}: {link}")
        self.assertEqual(broken, [])
        self.assertIn("glossary.html#membership", read(next(self.dir.glob("searchindex*.js"))))

    def test_a_directory_with_other_files_is_not_emptied(self):
        (self.dir / "notes").touch()
        self.assertIn("neither empty nor", attempt(sys.executable, BUILD_SITE, self.dir).stderr)
        self.assertEqual(os.listdir(self.dir), ["notes"])


class Procedures(Case):
    def run_page(self, page, port):
        """Runs the shell blocks of a page against a node, and returns their output."""
        blocks = re.findall(r"```sh\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
        script = 'crabcache() { "$0" "$@"; }\n' + "".join(blocks)
        env = {"CRABCACHE_ADDRESS": f"127.0.0.1:{port}", "OLD": "old", "NEW": "new"}
        return run("bash", "-exo", "pipefail", "-c", script, BINARY, env=env, cwd=self.dir)

    def test_routine_operations(self):
        ports = Cluster(self).ports
        cli = (BINARY, "cli", "-p", ports[1]["server.port"])
        run(*cli, "SET", "shop:cart", "apples")
        self.run_page("docs/operate/routine.md", ports[1]["server.port"])
        read = (*cli, "--user", "shop", "GET", "shop:cart")
        self.assertEqual(run(*read, env={"CRABCACHE_TOKEN": "new"}), "apples\n")
        self.assertIn("WRONGPASS", attempt(*read, env={"CRABCACHE_TOKEN": "old"}).stderr)

    def test_the_sample_of_the_sizing_example_has_the_stated_size(self):
        page = "docs/operate/sizing.md"
        text = (ROOT / page).read_text()
        keys, stated = (int(re.search(it, text)[1]) for it in (r"--keys (\d+)", r"about (\d+) bytes per key"))
        used = int(re.search(r"used_memory:(\d+)", self.run_page(page, start_node(self)[0]))[1])
        self.assertAlmostEqual(used / keys, stated, delta=stated / 10)
