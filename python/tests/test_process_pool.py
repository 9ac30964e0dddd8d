"""Runs each of programs/ under ProcessPoolExecutor and under the executor.

A program prints the same as with fork or with spawn, and gets no warning. One that starts with "# Names X." may
differ, but must then get a warning or an error that contains X. With "# Carries over X.", it gets the notice that calls
share X.
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support import HANG_S

PROGRAMS = Path(__file__).with_name("programs")
QUICK = {"caches_last", "class_keywords", "initializer_fills_alias", "log_to_file", "plugin_imported_for_effect"}


def run(program: Path, pool: str, directory: Path) -> subprocess.CompletedProcess[str]:
    project = shutil.copytree(PROGRAMS / "project", directory / pool)
    command = [sys.executable, shutil.copy(program, project / "script.py")]
    env = {**os.environ, "POOL": pool}
    return subprocess.run(command, cwd=project, env=env, capture_output=True, text=True, timeout=HANG_S)


def cases() -> list[object]:
    programs = sorted(PROGRAMS.glob("*.py"))
    assert len(programs) >= 40
    local = [(program, "local") for program in programs]
    remote = [(program, "remote") for program in programs if "# Only on this machine." not in program.read_text()]
    return [
        pytest.param(*case, id=f"{case[1]}-{case[0].stem}", marks=[] if is_quick else pytest.mark.slow)
        for case in local + remote
        for is_quick in [case[1] == "local" and case[0].stem in QUICK]
    ]


@pytest.mark.parametrize(("program", "placement"), cases())
def test_as_in_a_process_pool(request: pytest.FixtureRequest, program: Path, placement: str, tmp_path: Path) -> None:
    text = program.read_text()
    request.getfixturevalue("desktop" if placement == "remote" else "cluster")
    expected = run(program, "fork", tmp_path)
    assert expected.returncode == 0, expected.stderr
    actual = run(program, placement, tmp_path)
    messages = re.findall(r"^(?:nightshift: |nightshift\._errors\.\w+Error: ).*", actual.stderr, re.MULTILINE)
    if named := re.match(r"# Names (.*)\.\n", text):
        assert any(named[1] in message for message in messages), actual.stderr
        return
    assert actual.returncode == 0, actual.stderr
    messages = [message for message in messages if "desktop: " not in message]
    if carried := re.search(r"# Carries over (.*)\.\n", text):
        assert re.search(rf" ({carried[1].replace(' or ', '|')}), and later calls", messages.pop())
    assert messages == []
    if actual.stdout != expected.stdout:
        assert actual.stdout == run(program, "spawn", tmp_path).stdout
