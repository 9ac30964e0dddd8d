"""Records the outcome of each test and skips those that have passed, so that scripts/release can continue a run."""

from pathlib import Path

import pytest


class Progress:
    def __init__(self, file: Path) -> None:
        self.file = file
        self.outcomes: dict[str, str] = {}

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        lines = set(self.file.read_text().splitlines())
        for item in items:
            if f"passed\t{item.nodeid}" in lines:
                item.add_marker(pytest.mark.skip("passed in an earlier run"))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.passed:
            self.outcomes[report.nodeid] = "failed" if report.failed or hasattr(report, "wasxfail") else "skipped"
        if report.when == "teardown":
            with self.file.open("a") as file:
                print(self.outcomes.get(report.nodeid, "passed"), report.nodeid, sep="\t", file=file)
