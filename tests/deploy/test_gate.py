"""The scripts with which the gate mirrors a checkout, limits tests, and checks that it has run every test."""

import shutil
import sys
from pathlib import Path

from support import ROOT, Case, attempt, run, until

MANIFEST = """
[package]
name = "sample"
edition = "2024"

[[test]]
name = "hidden"
test = false
"""
# Like a real node, this one survives the first signal.
HANGING = """
#[test]
fn hangs() {
    println!("the test's last words");
    let node = r#"trap '' TERM; echo "the node's last words" > $TMPDIR/log-1; echo $$ $TMPDIR > node
        exec sleep 600"#;
    std::process::Command::new("sh").args(["-c", node]).status().unwrap();
}
"""


class Sample(Case):
    """A small package whose tests run as those of the gate do."""

    def create(self, files):
        for name, text in {"Cargo.toml": MANIFEST, "tests/hidden.rs": "#[test] fn third() {}", **files}.items():
            (self.dir / name).parent.mkdir(exist_ok=True)
            (self.dir / name).write_text(text)
        (self.dir / "ran").mkdir()
        self.options = {"cwd": self.dir, "env": {
            "CARGO_TARGET_DIR": self.dir / "target", "CRABCACHE_CI_RAN": self.dir / "ran",
        }}

    def nextest(self, *selection):
        runner = f"target.'cfg(unix)'.runner=['{ROOT}/.ci/isolate']"
        return attempt("cargo", "nextest", "run", "--config", runner, *selection, **self.options)


class TimeLimit(Sample):
    def test_a_hanging_test_fails_with_its_output_and_the_logs_of_its_nodes(self):
        settings = (ROOT / ".config/nextest.toml").read_text()
        self.assertIn('period = "60s", terminate-after = 4,', settings)
        self.create({"src/lib.rs": HANGING, ".config/nextest.toml": settings.replace('"60s"', '"1s"')})
        done = self.nextest()
        self.assertNotEqual(done.returncode, 0)
        for text in ("1 timed out", "the test's last words", "the node's last words"):
            self.assertIn(text, done.stderr)
        node, directory = (self.dir / "node").read_text().split()
        until("the end of the node", lambda: attempt("ps", "-o", "args=", node).stdout != "sleep 600\n")
        self.assertFalse(Path(directory).exists())


class Completeness(Sample):
    def test_a_hidden_target_and_a_filtered_test_are_reported(self):
        self.create({"src/lib.rs": "#[test] fn first() {} #[test] fn second() {}"})

        def check_after(*selection):
            done = self.nextest(*selection)
            self.assertEqual(done.returncode, 0, done.stderr)
            return attempt(sys.executable, ROOT / ".ci/all_tests_ran.py", self.dir / "ran", **self.options)

        done = check_after("first")
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn("src/lib.rs, such as second", done.stdout)
        done = check_after()
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn("tests/hidden.rs, such as third", done.stdout)
        done = check_after("--test=hidden")
        self.assertEqual((done.returncode, done.stdout), (0, "the gate has run 3 of 3 tests\n"))


class Mirror(Case):
    def test_it_has_the_uncommitted_changes_and_keeps_unchanged_files(self):
        source, mirror = self.dir / "source", self.dir / "mirror"
        (source / ".ci").mkdir(parents=True)
        shutil.copy(ROOT / ".ci/mirror", source / ".ci")
        for name in ("kept", "edited", "deleted", "ignored"):
            (source / name).write_text("old")
        (source / ".gitignore").write_text("ignored\n")
        git = ("git", "-C", source, "-c", "user.name=test", "-c", "user.email=test@localhost")
        for words in (["init"], ["add", "."], ["commit", "-m", "first"]):
            run(*git, *words)
        run(source / ".ci/mirror", mirror)
        written = (mirror / "kept").stat().st_mtime_ns

        (source / "edited").write_text("new")
        (source / "added").write_text("new")
        (source / "deleted").unlink()
        (mirror / "stray").write_text("left by a test")
        run(source / ".ci/mirror", mirror)
        files = {path.name: path.read_text() for path in mirror.glob("[a-z]*")}
        self.assertEqual(files, {"kept": "old", "edited": "new", "added": "new"})
        self.assertEqual((mirror / "kept").stat().st_mtime_ns, written)
        self.assertIn("neither empty nor a mirror", attempt(source / ".ci/mirror", self.dir).stderr)
