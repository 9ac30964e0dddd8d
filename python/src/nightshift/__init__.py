"""Runs Python functions on all your machines."""

from importlib import import_module
from typing import TYPE_CHECKING

from ._errors import BrokenExecutorError, NightshiftError, SerializationError

__all__ = [
    "BrokenExecutorError",
    "ChunkOutcome",
    "Client",
    "Executor",
    "Job",
    "NightshiftError",
    "OpenJob",
    "PartialResults",
    "ResultFile",
    "SerializationError",
    "connect",
]

if TYPE_CHECKING:
    from ._client import Client, connect
    from ._executor import Executor
    from ._job_handle import ChunkOutcome, Job, PartialResults, ResultFile
    from ._open_job import OpenJob
else:
    # Workers import this package too, and start twice as fast without the HTTP client.
    _LAZY = {
        "Executor": "._executor",
        "OpenJob": "._open_job",
        **dict.fromkeys(["Client", "connect"], "._client"),
        **dict.fromkeys(["ChunkOutcome", "Job", "PartialResults", "ResultFile"], "._job_handle"),
    }

    def __getattr__(name: str) -> object:
        if name not in _LAZY:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(_LAZY[name], __name__), name)

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
