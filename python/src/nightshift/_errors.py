"""The package's exceptions."""

from concurrent.futures import BrokenExecutor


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
