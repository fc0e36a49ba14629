"""Django's test runner, with the lines that tools/check.sh counts."""

import unittest

from django.test.runner import DiscoverRunner


class Result(unittest.TextTestResult):
    def startTest(self, test):
        super().startTest(test)
        self.problems = len(self.errors) + len(self.failures)

    def stopTest(self, test):
        super().stopTest(test)
        verdict = "ok" if len(self.errors) + len(self.failures) == self.problems else "not ok"
        print(verdict, "django:", test.id().rpartition(".test_")[2].replace("_", " "), flush=True)


class Runner(DiscoverRunner):
    def get_resultclass(self):
        return super().get_resultclass() or Result
