"""The files of a release, built around the gate's binary."""

import os
import platform

from support import BINARY, ROOT, Case, attempt, require, require_docker, run

RELEASE = ROOT / "config/packages/release.sh"
LICENSES = "THIRD-PARTY-LICENSES"


class Release(Case):
    def test_files_are_complete_and_the_archive_runs_the_demo(self) -> None:
        require("cargo", "dpkg-shlibdeps", "helm", "rpmbuild")
        require_docker()
        out, image = self.dir / "out", f"crabcache-release-{os.getpid()}"
        self.addCleanup(attempt, "docker", "rmi", image)
        run(RELEASE, env={"BINARY": BINARY, "OUT": out, "IMAGE": image, "DEB_COMPRESSION": "zstd"})
        self.assertEqual(len(run("sha256sum", "--check", "SHA256SUMS", cwd=out).splitlines()), 6)

        licenses = (out / LICENSES).read_text()
        for text in ("\ntokio ", "\nopenraft ", "Roblox Corporation", "Daan Leijen", "\nlibc6"):
            self.assertTrue(text in licenses, text)
        self.assertFalse("\nproptest " in licenses)
        self.assertIn(LICENSES, run("dpkg-deb", "--contents", *out.glob("*.deb")))
        self.assertIn(LICENSES, run("rpm", "--query", "--list", "--package", *out.glob("*.rpm")))

        version = run(BINARY, "--version").split()[1]
        chart = run("helm", "show", "chart", out / f"crabcache-{version}.tgz")
        self.assertIn(f"appVersion: {version}\n", chart)
        run("tar", "-xzf", out / f"crabcache-{version}.tgz", "-C", self.dir)
        manifests = run("helm", "template", "crabcache", "crabcache", "-f", "crabcache/values-prod.yaml", cwd=self.dir)
        self.assertIn(f"crabcache:{version}", manifests)
        run("docker", "rmi", image)
        run("docker", "load", "--input", *out.glob("*-image-*"))
        container = run("docker", "create", image, "--version").strip()
        self.addCleanup(run, "docker", "rm", container)
        self.assertIn(version, run("docker", "start", "--attach", container))
        run("docker", "cp", f"{container}:/{LICENSES}", self.dir)

        name = f"crabcache-{version}-linux-{platform.machine()}"
        run("tar", "-xzf", out / f"{name}.tar.gz", "-C", self.dir)
        self.assertTrue((self.dir / name / LICENSES).exists())
        run(ROOT / ".ci/smoke", self.dir / name / "crabcache")

    def test_earlier_files_are_not_mixed_in(self) -> None:
        (self.dir / "earlier.deb").touch()
        done = attempt(RELEASE, env={"BINARY": BINARY, "OUT": self.dir})
        self.assertEqual(done.returncode, 1)
        self.assertIn("is not empty", done.stderr)

    def test_tag_must_match_the_version(self) -> None:
        done = attempt(ROOT / ".ci/release", "no-step", "v0.0.0")
        self.assertEqual(done.returncode, 1)
        self.assertIn("the tag is v0.0.0", done.stderr)
