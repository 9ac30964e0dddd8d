import subprocess
import sys
from pathlib import Path

TESTS = """
import pytest

@pytest.fixture
def outcome(request):
    with open("ran", "a") as file:
        print(request.param, file=file)
    yield request.param
    assert request.param != "teardown"

@pytest.mark.parametrize("outcome", ["pass", "fail", "teardown", "interrupt"], indirect=True)
def test_it(outcome):
    assert outcome != "fail"
    if outcome == "interrupt":
        raise KeyboardInterrupt
"""
RUN = "import pathlib, progress, pytest; pytest.main([], [progress.Progress(pathlib.Path('passed'))])"


def test_a_second_run_repeats_all_that_did_not_pass(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(TESTS)
    (tmp_path / "passed").touch()
    for _ in range(2):
        subprocess.run([sys.executable, "-c", RUN], cwd=tmp_path, env={"PYTHONPATH": Path(__file__).parent}, check=True)
    assert (tmp_path / "ran").read_text().split() == ["pass", *["fail", "teardown", "interrupt"] * 2]
