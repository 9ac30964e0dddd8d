"""Follows and steers a submitted job, and fetches its results."""

import hashlib
import json
import re
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal
from urllib.parse import quote

from ._assets import asset_sources
from ._connection import RETRY_S, Connection
from ._errors import NightshiftError
from ._http import STREAM_TIMEOUT_S, Http
from ._job_inputs import CONTENT, StrPath, block_name, is_directory, prepare_directories
from ._partial_files import partial_path

JOBS = "/v1/computing/jobs"
FINAL_STATES = ("COMPLETED", "FAILED", "CANCELLED")
SETTINGS = (
    *("budget", "max_price", "task_timeout", "job_timeout"),
    *("retries", "priority", "memory_mib", "allow_partial", "tolerance", "check", "distrust", "overwrite"),
)
RESULT_WAIT_S = 15
GIT_NAME = re.compile(r"(?:^|(?<=/))(HEAD(?![. ]*/)|\.git)(?=[. ]*($|/))", re.IGNORECASE)


@dataclass(frozen=True)
class Job:
    """A submitted job. Waiting and downloading continue across disconnects and coordinator restarts."""

    id: str
    _client: Connection = field(repr=False, compare=False)

    def status(self) -> dict[str, Any]:
        return self._status(self._client._connection())

    def events(self) -> Iterator[dict[str, Any]]:
        """Yields the status after every change, ending with the final one."""

        def read(http: Http) -> Iterator[dict[str, Any]]:
            for line in http.lines(http.open("GET", f"{self._path}/events", timeout=STREAM_TIMEOUT_S)):
                if line.startswith(b"data:"):
                    yield (status := json.loads(line[5:]))
                    if status["state"] in FINAL_STATES:
                        return
            raise NightshiftError("NS_E_NO_COORDINATOR", "the event stream ended early", "start the coordinator")

        return self._client._follow(read)

    def logs(self) -> Iterator[dict[str, Any]]:
        """Yields each line that tasks print, as `chunk` and `text`, until the job ends."""

        def read(http: Http) -> Iterable[tuple[int, bytes]]:
            return enumerate(http.lines(http.open("GET", f"{self._path}/logs?follow=true", timeout=STREAM_TIMEOUT_S)))

        seen = 0
        for index, line in self._client._follow(read):
            if index == seen:
                seen += 1
                yield json.loads(line)

    def wait(self, timeout: float | None = None) -> dict[str, Any]:
        """Returns the final status. Raises the job's error, NS_E_ABORTED, or TimeoutError, which leaves it running."""
        for status in self.events() if timeout is None else self._poll(time.monotonic() + timeout):
            if status["state"] in FINAL_STATES:
                break
        if status["state"] == "COMPLETED":
            return status
        error = status.get("error") or {"code": "NS_E_ABORTED", "message": f"job {self.id} was aborted"}
        raise NightshiftError(error["code"], error["message"], error.get("remedy", "submit it again"))

    def results(self, timeout: float | None = None) -> list[ResultFile]:
        """Waits for the job, and lists its output."""
        self.wait(timeout)
        files = self._client._follow(lambda http: http.json("GET", f"{self._path}/results?links=false")["results"])
        return [self._result_file(file) for file in files]

    def as_completed(self, after: int | None = None) -> Iterator[ChunkOutcome]:
        """Yields each result as it is accepted, each revocation and each failed chunk. Ends, or raises, like `wait`.

        `after` is the cursor of an earlier outcome.
        """
        is_last = False
        while not is_last:
            outcomes, after, is_last = self._read_outcomes(after)
            yield from outcomes
        self.wait()

    def finish(self, after: Literal["results", "checks", "runs"] = "checks") -> dict[str, Any]:
        """Has the job start nothing new, and complete with what is computed. With "runs", running tasks end first."""
        return dict(self._client._call("POST", f"{self._path}/finish?after={quote(after)}", {})["job"]["run"])

    def partial_results(self) -> PartialResults:
        """Returns what is finished so far without waiting, assembled if the assembler can do without the rest."""
        reply = self._client.request("POST", f"{self._path}/partial-results?links=false", {})
        files = [self._result_file(file) for file in reply["results"]]
        missing = [chunk for first, last in reply["missing"] for chunk in range(first, last + 1)]
        return PartialResults(files, missing, reply["isAssembled"], reply["warnings"])

    def download(self, directory: StrPath, timeout: float | None = None) -> list[Path]:
        """Waits for the job, and saves its output below `directory`."""
        return [file.save(Path(directory, file.name)) for file in self.results(timeout)]

    def abort(self) -> None:
        self._client.request("POST", f"{self._path}/abort", {})

    def update(
        self,
        *,
        app: StrPath | None = None,
        assets: Mapping[str, StrPath] | None = None,
        share_assets: bool = False,
        hidden: bool | None = None,
        **settings: str | float | bool | list[str],
    ) -> dict[str, Any]:
        """Changes settings of the unfinished job, such as `budget="5"` or `task_timeout=600`. Returns its status.

        `app` and `assets` apply to the chunks that have not begun.
        """
        change: dict[str, Any] = {} if app is None else {"app": block_name(app)}
        if assets:
            change["assets"] = asset_sources(assets)
        if assets or is_directory(change.get("app", "")):
            request = change | {"config": {"trust": self.status()["verification"]["trust"]}}
            prepared = prepare_directories(self._client._connection().endpoint, request, None, hidden)
            change = {key: prepared[key] for key in change}
        if share_assets:
            change["shareAssets"] = True
        return self._act("update", settings, **change)

    def pause(self) -> dict[str, Any]:
        """Lets running work finish, and starts nothing new until `resume`."""
        return self._act("pause", {})

    def resume(self) -> dict[str, Any]:
        return self._act("resume", {})

    def retry(self, **settings: str | float | bool) -> dict[str, Any]:
        """Continues the job after a failure, an abort or a partial result. It takes the settings of `update`."""
        return self._act("retry", settings)

    def _act(self, action: str, settings: Mapping[str, object], **more: object) -> dict[str, Any]:
        if unknown := settings.keys() - set(SETTINGS):
            raise TypeError(f"unknown settings {sorted(unknown)}; {action}() takes {', '.join(SETTINGS)}")
        return dict(self._client.request("POST", f"{self._path}/{action}", {**settings, **more})["job"]["run"])

    def _read_outcomes(self, after: int | None, deadline: float | None = None) -> tuple[list[ChunkOutcome], int, bool]:
        """Waits a while for outcomes. Also returns the next cursor, and whether the job has no more."""

        def read(http: Http) -> list[Any]:
            wait = RESULT_WAIT_S if deadline is None else min(RESULT_WAIT_S, max(0, deadline - time.monotonic()))
            path = f"{self._path}/result-events?wait={wait:.3f}" + ("" if after is None else f"&after={after}")
            return [http.read_json(http.open("GET", path, timeout=STREAM_TIMEOUT_S))]

        page = next(self._client._follow(read, deadline))
        outcomes = [
            ChunkOutcome(
                kind=event["kind"],
                cursor=event["cursor"],
                chunk=event["chunk"],
                key=event.get("key"),
                app=event["app"],
                app_hash=event["appHash"],
                workers=event["workers"],
                checked=event["checked"],
                files=[self._result_file({**file, "name": file["path"]}) for file in event["files"]],
                error=event.get("error"),
            )
            for event in page["events"]
        ]
        return outcomes, page["cursor"], page["isLast"]

    def _result_file(self, listed: Mapping[str, str]) -> ResultFile:
        return ResultFile(_safe_name(listed["name"]), int(listed["size"]), listed["sha256"], self._client)

    @property
    def _path(self) -> str:
        return f"{JOBS}/{quote(self.id, safe='')}"

    def _status(self, http: Http) -> dict[str, Any]:
        run = http.read_json(http.open("GET", self._path, timeout=STREAM_TIMEOUT_S))["job"]["run"]
        if run is None:
            raise NightshiftError("NS_E_JOB_STATE", f"job {self.id} is a draft", "start it where it was created")
        return dict(run)

    def _poll(self, deadline: float) -> Iterator[dict[str, Any]]:
        """A read of the event stream cannot be cut short at the deadline."""
        while True:
            yield from self._client._follow(lambda http: [self._status(http)], deadline)
            left = deadline - time.monotonic()
            if left <= 0:
                raise TimeoutError(f"job {self.id} has not ended yet")
            time.sleep(min(left, RETRY_S))


@dataclass(frozen=True)
class ChunkOutcome:
    """A result was accepted or revoked, or a chunk has failed. A revoked or failed chunk may be accepted later."""

    kind: Literal["accepted", "revoked", "failed"]
    cursor: int
    chunk: int
    key: str | None
    app: str
    app_hash: str
    workers: list[str]
    checked: bool
    """A second run, the coordinator's own run or the app's checker has confirmed it."""
    files: list[ResultFile]
    error: str | None

    @property
    def revoked(self) -> bool:
        return self.kind == "revoked"

    def file(self, name: str) -> ResultFile:
        """Raises if the outcome has no such file, so that a script cannot overlook a revocation or a failure."""
        for file in self.files:
            if file.name == name:
                return file
        subject = f"chunk {self.chunk}" if self.key is None else f"the chunk {self.key!r}"
        if self.kind == "accepted":
            remedy = f"its files are {[file.name for file in self.files]}"
            raise NightshiftError("NS_E_BLOB_MISSING", f"the result of {subject} has no file {name}", remedy)
        if self.kind == "failed":
            raise NightshiftError("NS_E_CHUNK_FAILED", f"{subject} has failed: {self.error}", "check its kind first")
        remedy = "check its kind first, and undo what you did with the earlier result; another one will follow"
        raise NightshiftError("NS_E_RESULT_WRONG", f"the result of {subject} was revoked", remedy)


@dataclass(frozen=True)
class ResultFile:
    """A file of a job's output. Its content is checked against `sha256`."""

    name: str
    size: int
    sha256: str
    _client: Connection = field(repr=False, compare=False)

    def read(self) -> bytes:
        return b"".join(self._chunks())

    def text(self, encoding: str = "utf-8") -> str:
        return self.read().decode(encoding)

    def save(self, path: StrPath) -> Path:
        """Creates parent directories, and replaces `path` only once the content is complete and verified."""
        path = Path(path)
        # In save(f"out/{file.name}") the program chose "out", and the job the rest.
        chosen = self.name.count("/") if str(path.absolute()).endswith(f"/{self.name}") else 0
        for part in [path, *path.parents[:chosen]]:
            if part.is_symlink():
                raise NightshiftError("NS_E_PATH_UNSAFE", f"{part} is a symlink", "save the results elsewhere")
        path.parent.mkdir(parents=True, exist_ok=True)
        partial = partial_path(path.parent)
        try:
            with partial.open("xb") as file:
                file.writelines(self._chunks())
            return partial.replace(path)
        finally:
            partial.unlink(missing_ok=True)

    def _chunks(self) -> Iterator[bytes]:
        digest, size = hashlib.sha256(), 0

        def read(http: Http) -> Iterator[bytes]:
            headers = {"range": f"bytes={size}-"} if size else {}
            path = f"{CONTENT}/{quote(self.sha256, safe='')}"
            return http.chunks(http.open("GET", path, None, headers, timeout=STREAM_TIMEOUT_S))

        for chunk in self._client._follow(read):
            digest.update(chunk)
            size += len(chunk)
            if size > self.size:
                break
            yield chunk
        if (size, digest.hexdigest()) != (self.size, self.sha256):
            remedy = "download it again; if that fails too, run the job again"
            raise NightshiftError("NS_E_BLOB_CORRUPT", f"{self.name} does not match its checksum", remedy)


@dataclass(frozen=True)
class PartialResults:
    """What a job has finished so far. Unless `is_assembled`, each chunk has a directory named by its number."""

    files: list[ResultFile]
    missing: list[int]
    is_assembled: bool
    warnings: list[str]


def _safe_name(name: str) -> str:
    """Names become paths, and git must not take a result for a repository."""
    if "\0" in name or not {"", ".", ".."}.isdisjoint(name.split("/")):
        raise NightshiftError("NS_E_PATH_UNSAFE", f"a result is named {name!r}", "tell the coordinator's operator")
    return GIT_NAME.sub(r"\1.off", name)
