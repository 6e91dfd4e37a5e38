"""A test runner for Django's ``runtests.py`` that writes the outcome of each test to a file."""

import json
import os
import unittest
from pathlib import Path

from django.test.runner import DiscoverRunner


class Result(unittest.TextTestResult):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.passed = []

    def addSuccess(self, test):
        super().addSuccess(test)
        self.passed.append(test.id())


class Runner(DiscoverRunner):
    def get_resultclass(self):
        return Result

    def suite_result(self, suite, result, **options):
        outcomes = dict.fromkeys(result.passed, "passed")
        outcomes |= {test.id(): "skipped" for test, _ in result.skipped + result.expectedFailures}
        for test, _ in result.errors + result.failures:
            outcomes[getattr(test, "test_case", test).id()] = "failed"
        Path(os.environ["OUTCOMES"]).write_text(json.dumps(outcomes))
        return super().suite_result(suite, result, **options)
