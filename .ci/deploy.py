"""Runs the deployment tests, except those whose names start with one of the arguments.

usage: deploy.py [PREFIX...]
"""

import sys
import unittest


class Loader(unittest.TestLoader):
    def getTestCaseNames(self, case: type[unittest.TestCase]) -> list[str]:
        prefix, left_out = f"{case.__module__}.{case.__name__}.", tuple(sys.argv[1:])
        return [name for name in super().getTestCaseNames(case) if not (prefix + name).startswith(left_out)]


if __name__ == "__main__":
    unittest.main(None, argv=[sys.argv[0], "discover", "--verbose", "-s", "tests/deploy"], testLoader=Loader())
