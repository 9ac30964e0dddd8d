"""Records each test as it passes and skips those on record, so that scripts/release can continue a run."""

from pathlib import Path

import pytest


class Progress:
    def __init__(self, file: Path) -> None:
        self.file = file
        self.not_passed: set[str] = set()

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        passed = set(self.file.read_text().splitlines())
        for item in items:
            if item.nodeid in passed:
                item.add_marker(pytest.mark.skip("passed in an earlier run"))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.passed:
            self.not_passed.add(report.nodeid)
        if report.when == "teardown" and report.nodeid not in self.not_passed:
            with self.file.open("a") as file:
                print(report.nodeid, file=file)
