"""The package's exceptions."""

from concurrent.futures import BrokenExecutor
from pickle import PicklingError


class NightshiftError(Exception):
    """`code` is one of docs/codes.md, `message` says what happened and why, and `remedy` what to do."""

    def __init__(self, code: str, message: str, remedy: str) -> None:
        super().__init__(code, message, remedy)
        self.code = code
        self.message = message
        self.remedy = remedy

    def __str__(self) -> str:
        return f"{self.message} ({self.code}); {self.remedy}"


class BrokenExecutorError(NightshiftError, BrokenExecutor):
    """The executor cannot run any more calls."""


class SerializationError(NightshiftError, PicklingError):
    """A call, or its result or exception, cannot be pickled or unpickled."""

    @classmethod
    def of(cls, action: str, cause: BaseException, culprit: object = None) -> SerializationError:
        remedy = _remedy_for(culprit)
        error = cls("NS_E_USAGE", f"cannot {action}: {type(cause).__name__}: {cause}", remedy)
        error.__cause__ = cause
        return error


class RemoteTraceback(Exception):
    """The `__cause__` of an exception that a call raised."""


def _remedy_for(culprit: object) -> str:
    module, name = type(culprit).__module__, type(culprit).__name__
    if module.startswith("multiprocessing") or (module.startswith("tqdm") and "Lock" in name):
        return (
            'use the Queue, Lock or Value of a multiprocessing.Manager, with placement="local" because only this '
            "machine reaches it; log records and printed text arrive without one"
        )
    if name in ("generator", "coroutine", "async_generator"):
        return "use a list, or the function that makes it"
    return "pass and return plain data; create locks, files and connections in the call or an initializer"
