"""A job that takes further chunks."""

import base64
import time
from collections import deque
from collections.abc import Mapping
from typing import Any

from ._connection import Connection
from ._job_handle import ChunkOutcome, Job
from ._job_inputs import StrPath, upload_input

MAX_INLINE_BYTES = 64 * 1024


class OpenJob(Job):
    """Its methods wait out a restart of the coordinator. A `with` block that ends without an exception closes it."""

    def __init__(self, id: str, client: Connection, cursor: int) -> None:
        super().__init__(id, client)
        self._unread: deque[ChunkOutcome] = deque()
        self._returned = cursor
        """The cursor after the last outcome that `next` has returned."""
        self._stored = cursor

    def wanted(self) -> int:
        """How many more chunks would keep the workers busy."""
        return int(self._client._call("GET", self._path)["job"]["run"]["open"]["wanted"])

    def add(self, data: str | bytes, *, key: str, check: bool = False) -> bool:
        """Adds a chunk durably. Returns False if the job has it already; other data under its key is an error.

        With `check`, no worker's reputation is enough for its result.
        """
        content = data.encode() if isinstance(data, str) else bytes(memoryview(data))
        chunk: dict[str, Any] = {"key": key, "check": check}
        if len(content) <= MAX_INLINE_BYTES:
            chunk["data"] = base64.b64encode(content).decode()
        else:
            upload = next(self._client._follow(lambda http: upload_input(http, content, None, False)))
            chunk["sha256"] = upload["sha256"]
        return bool(self._client._call("POST", f"{self._path}/chunks", {"chunks": [chunk]})["chunks"][0]["isNew"])

    def next(self, timeout: float | None = None) -> ChunkOutcome | None:
        """Consumes the outcome that it returned before, and waits for the next one.

        So a script that is killed gets the last one again. Returns None once the job has completed. Raises the job's
        error, or TimeoutError.
        """
        self.consume()
        deadline = None if timeout is None else time.monotonic() + timeout
        while not self._unread:
            outcomes, _, is_last = self._read_outcomes(self._returned, deadline)
            self._unread.extend(outcomes)
            if not outcomes and is_last:
                self.wait()
                return None
            if not outcomes and deadline is not None and time.monotonic() >= deadline:
                raise TimeoutError(f"job {self.id} has no new result")
        outcome = self._unread.popleft()
        self._returned = outcome.cursor
        return outcome

    def consume(self) -> None:
        """Tells the coordinator that all outcomes so far are dealt with."""
        if self._returned > self._stored:
            self._client._call("POST", f"{self._path}/consume", {"cursor": self._returned})
            self._stored = self._returned

    def update(
        self,
        *,
        app: StrPath | None = None,
        assets: Mapping[str, StrPath] | None = None,
        share_assets: bool = False,
        hidden: bool | None = None,
        **settings: str | float | bool | list[str],
    ) -> dict[str, Any]:
        def send(_: object) -> list[dict[str, Any]]:
            return [Job.update(self, app=app, assets=assets, share_assets=share_assets, hidden=hidden, **settings)]

        return next(self._client._follow(send))

    def close(self) -> dict[str, Any]:
        """Takes no more chunks. The job completes once it has the results of the others."""
        return dict(self._client._call("POST", f"{self._path}/close", {})["job"]["run"])

    def __enter__(self) -> OpenJob:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type is None:
            self.consume()
            self.close()
