"""The workflows for GitHub Actions."""

from support import ROOT, Case, require, run


class Workflows(Case):
    def test_actionlint_accepts_them(self):
        require("actionlint")
        workflows = sorted((ROOT / ".github/workflows").iterdir())
        self.assertTrue(workflows)
        self.assertEqual(run("actionlint", *workflows, cwd=ROOT), "")
