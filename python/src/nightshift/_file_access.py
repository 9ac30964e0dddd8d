"""Records the paths that calls use in a snapshot, so that the node can tell when they needed the caller's."""

import functools
import hashlib
import os
import sys
from collections.abc import Callable
from types import FrameType
from typing import Any

_LISTING_EVENTS = {"os.listdir", "os.scandir"}
_EVENTS = {"open", "os.mkdir", "os.remove", "os.rename", "os.rmdir", "sqlite3.connect", *_LISTING_EVENTS}
_STANDARD_LIBRARY = os.path.dirname(os.__file__)


def is_installed(path: str) -> bool:
    """Whether a path belongs to the interpreter or an installed package, rather than to the user's project."""
    path += "/"
    return path.startswith(_STANDARD_LIBRARY + "/") or "/site-packages/" in path or "/dist-packages/" in path


def portable_path(path: str, root: str) -> str:
    """Relative if inside `root`, which may have another path on another machine."""
    return "." if path == root else path.removeprefix(root + "/")


def file_digest(path: str | os.PathLike[str]) -> str:
    try:
        with open(path, "rb") as file:
            return hashlib.sha256(file.read()).hexdigest()[:32]
    except OSError:
        return "missing"


class FileAccessLog:
    def __init__(self, root: str, checkpoints: str | None) -> None:
        self._root = root
        self._private = (f"{checkpoints}/",) if checkpoints else ()
        self._is_listed: dict[str, bool] = {}
        self._access = os.access
        sys.addaudithook(self._audit)
        # These raise no audit events.
        for name in ("stat", "lstat", "access"):
            original = getattr(os, name)
            observed = _Observed(original, self._record)
            setattr(os, name, observed)
            for group in (os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks, os.supports_effective_ids):
                if original in group:
                    group.add(observed)

    def take(self) -> dict[str, str]:
        """The present state of each path that was used since the last call."""
        used, self._is_listed = self._is_listed, {}
        return {portable_path(path, self._root): self._state(path, is_listed) for path, is_listed in used.items()}

    def _state(self, path: str, is_listed: bool) -> str:
        if not self._access(path, os.F_OK):
            return "missing"
        return "listed" if is_listed else "present"

    def _audit(self, event: str, args: tuple[Any, ...]) -> None:
        if event in _EVENTS:
            self._record("." if args[0] is None else args[0], event in _LISTING_EVENTS)

    def _record(self, target: Any, is_listed: bool = False) -> None:
        try:
            path = os.path.abspath(os.fsdecode(target))
        except TypeError, OSError:
            return
        is_new = (is_listed or path not in self._is_listed) and not f"{path}/".startswith(self._private)
        if is_new and "\0" not in path and not is_installed(path) and not _is_housekeeping(sys._getframe()):
            self._is_listed[path] = is_listed


class _Observed:
    """Not a function, which unlike a builtin would turn into a method when stored in a class."""

    def __init__(self, function: Callable[..., Any], record: Callable[[Any], None]) -> None:
        functools.update_wrapper(self, function)
        self._function = function
        self._record = record

    def __call__(self, path: Any, *args: Any, **kwargs: Any) -> Any:
        if kwargs.get("dir_fd") is None:
            self._record(path)
        return self._function(path, *args, **kwargs)


def _is_housekeeping(frame: FrameType | None) -> bool:
    """Whether the access comes from finding modules and source lines, or from the import of an installed package."""
    while frame is not None:
        module = str(frame.f_globals.get("__name__"))
        if module.startswith(("importlib._bootstrap", "importlib.metadata")):
            return True
        if module in ("linecache", "inspect", "threadpoolctl"):
            return True
        if frame.f_code.co_name == "<module>":
            return is_installed(frame.f_code.co_filename)
        frame = frame.f_back
    return False
