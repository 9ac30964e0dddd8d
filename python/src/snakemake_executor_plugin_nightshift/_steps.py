"""Talks to `nightshift job steps`, which runs commands and commits their files. Its source specifies the messages."""

import base64
import contextlib
import json
import shutil
import subprocess
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from snakemake_interface_common.exceptions import WorkflowError


@dataclass(frozen=True)
class Ending:
    seq: int
    exit_code: int
    machine: str | None
    problem: str | None
    """Cause and remedy, where the exit code does not tell."""


class StepProcess:
    """The callbacks run on a thread of their own. After `close` has begun, only `on_notice` is called."""

    def __init__(
        self,
        on_end: Callable[[Ending], None],
        on_notice: Callable[[str], None],
        on_crash: Callable[[Exception], None],
    ) -> None:
        self._on_end = on_end
        self._on_notice = on_notice
        self._on_crash = on_crash
        self._is_closing = False
        program = shutil.which("nightshift")
        if program is None:
            raise WorkflowError('the command "nightshift" is not in PATH: install Nightshift on this machine')
        # In a session of its own it does not get the terminal's Ctrl-C, which could interrupt a commit.
        self._process = subprocess.Popen(
            [program, "job", "steps", "snakemake"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def submit(self, step: dict[str, Any]) -> None:
        assert self._process.stdin is not None
        # The reader reports a process that has ended.
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.write(json.dumps(step).encode() + b"\n")
            self._process.stdin.flush()

    def close(self) -> None:
        """Kills the steps that have not ended, and waits until no more files change."""
        assert self._process.stdin is not None
        self._is_closing = True
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.close()
        self._reader.join()

    def _read(self) -> None:
        assert self._process.stdout is not None
        try:
            with self._process.stdout as lines:
                for line in lines:
                    self._handle(json.loads(line))
            status = self._process.wait()
            raise WorkflowError(f"nightshift has ended with status {status}; its error is above")
        except Exception as error:
            if not self._is_closing:
                self._on_crash(error)

    def _handle(self, message: dict[str, Any]) -> None:
        if message["type"] == "notice":
            self._on_notice(message["text"])
        elif message["type"] == "output":
            stream = sys.stdout if message["stream"] == "stdout" else sys.stderr
            stream.buffer.write(base64.b64decode(message["data"]))
            stream.flush()
        elif message["type"] == "end" and not self._is_closing:
            self._on_end(Ending(message["seq"], message["exitCode"], message.get("machine"), message.get("problem")))
