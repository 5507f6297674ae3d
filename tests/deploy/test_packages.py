"""The .deb and the .rpm."""

from support import BINARY, ROOT, Case, attempt, require, require_that, run

ISOLATED = ("unshare", "--mount", "--net", "--pid", "--fork", "--kill-child")


class Packages(Case):
    def test_packages_install_upgrade_and_uninstall(self):
        require("dpkg-shlibdeps", "rpmbuild", "lintian", "systemd-analyze", "redis-cli", "/usr/bin/python3", "ip")
        for revision in (1, 2):
            run(ROOT / "config/packages/build.sh", env={"BINARY": BINARY, "OUT": self.dir, "REVISION": revision})
        run("lintian", "--fail-on", "error,warning", *self.dir.glob("*-1_*.deb"))
        require_that(attempt(*ISOLATED, "true").returncode == 0, "the right to create namespaces")
        run(*ISOLATED, ROOT / "tests/deploy/package_lifecycle.sh", self.dir)
