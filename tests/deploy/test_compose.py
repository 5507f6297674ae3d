"""Runs the scenario for docker/compose.yaml."""

from support import ROOT, Case, image, run


class Compose(Case):
    def test_compose_file_as_shipped(self):
        output = run(ROOT / "docker/story.sh", env={"CRABCACHE_IMAGE": image()})
        if output.startswith("not run"):
            self.skipTest(output)
        self.assertIn("every published port", output)
