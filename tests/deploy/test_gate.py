"""The scripts with which the gate mirrors a checkout and checks that it has run every test."""

import shutil
import sys

from support import ROOT, Case, attempt, run

MANIFEST = """
[package]
name = "sample"
edition = "2024"

[[test]]
name = "hidden"
test = false
"""


class Completeness(Case):
    def test_a_hidden_target_and_a_filtered_test_are_reported(self):
        for name, text in {
            "Cargo.toml": MANIFEST,
            "src/lib.rs": "#[test] fn first() {} #[test] fn second() {}",
            "tests/hidden.rs": "#[test] fn third() {}",
        }.items():
            (self.dir / name).parent.mkdir(exist_ok=True)
            (self.dir / name).write_text(text)
        (self.dir / "ran").mkdir()
        env = {"CARGO_TARGET_DIR": self.dir / "target", "CRABCACHE_CI_RAN": self.dir / "ran"}
        runner = f"target.'cfg(unix)'.runner=['{ROOT}/.ci/timed']"

        def check_after(*selection):
            run("cargo", "test", "--config", runner, *selection, cwd=self.dir, env=env)
            return attempt(sys.executable, ROOT / ".ci/all_tests_ran.py", self.dir / "ran", cwd=self.dir, env=env)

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
