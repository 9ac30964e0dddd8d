"""Names the temporary file of a download, and removes those of killed processes."""

import os
import re
import socket
import uuid
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

# Machines may share a disk. The names are those of the TypeScript client, so that either cleans up after the other.
HOST_TAG = re.sub(r"\W", "", socket.gethostname(), flags=re.ASCII)
PARTIAL_NAME = re.compile(rf"\.nightshift-([1-9]\d{{0,8}})-{HOST_TAG}-[\da-f-]{{36}}\.part")


def partial_path(directory: Path) -> Path:
    _remove_abandoned(directory.absolute())
    return directory / f".nightshift-{os.getpid()}-{HOST_TAG}-{uuid.uuid4()}.part"


@lru_cache(maxsize=1000)
def _remove_abandoned(directory: Path) -> None:
    for path in directory.glob(".nightshift-*.part"):
        match = PARTIAL_NAME.fullmatch(path.name)
        # The file, or the process, may be another user's.
        with suppress(OSError):
            if match and not _is_running(int(match[1])):
                path.unlink()


def _is_running(pid: int) -> bool:
    # On Windows, signal 0 would interrupt the process.
    if os.name != "posix":
        return True
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True
