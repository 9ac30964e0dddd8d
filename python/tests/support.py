"""Real nodes and real scripts for the tests. Workers import this module, so it avoids pytest."""

import json
import os
import signal
import subprocess
import sys
import textwrap
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

HANG_S = 240


@dataclass
class Machine:
    home: Path
    prefix: Sequence[str] = ()

    def cli(self, *args: str) -> str:
        env = {**os.environ, "HOME": str(self.home)}
        command = [*self.prefix, "nightshift", *args]
        ended = subprocess.run(command, cwd=self.home, env=env, capture_output=True, text=True)
        assert ended.returncode == 0, ended.stdout + ended.stderr
        return ended.stdout

    def json(self, *args: str) -> Any:
        return json.loads(self.cli(*args, "--output", "json"))

    def kill(self, role: str) -> None:
        pid = json.loads((self.home / ".local/share/nightshift" / role / "api.json").read_text())["pid"]
        os.kill(pid, signal.SIGKILL)
        until(lambda: not is_running(pid))


@dataclass
class FileEvent:
    """Like `threading.Event`, between a test and its calls."""

    path: Path

    def set(self) -> None:
        self.path.touch()

    def wait(self) -> None:
        wait_for(self.path)


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + HANG_S
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.05)


def is_running(pid: int) -> bool:
    try:
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False


def wait_for(path: Path) -> None:
    until(path.exists)


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(textwrap.dedent(text))
    return path


def start_script(cwd: Path, text: str, name: str = "script.py") -> subprocess.Popen[str]:
    command = [sys.executable, str(write(cwd / name, text))]
    return subprocess.Popen(command, cwd=cwd, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def output_of(script: subprocess.Popen[str]) -> str:
    try:
        stdout, stderr = script.communicate(timeout=HANG_S)
    finally:
        script.kill()
    assert script.returncode == 0, stdout + stderr
    return stdout


def run_script(cwd: Path, text: str, name: str = "script.py") -> str:
    return output_of(start_script(cwd, text, name))
