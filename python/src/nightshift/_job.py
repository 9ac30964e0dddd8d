"""One persistent command job on the coordinator: see docs/command-jobs.md."""

import base64
import contextlib
import json
import os
import socket
from collections.abc import Iterator, Mapping
from typing import Any

from ._bootstrap import FRAME_HEADER
from ._endpoint import Endpoint
from ._errors import NightshiftError
from ._http import Http, LineUpload
from ._values import Value

ROUTE = "/v1/computing/commands"
MAX_STORED_BYTES = 1024**3
MAX_STORED_VALUES = 1024
MAX_UNACKNOWLEDGED = 64


def count_slots(endpoint: Endpoint) -> tuple[int, int]:
    """Those of connected machines, and those of worker pools at full size. A pool grows only if calls wait."""
    with contextlib.closing(Http(endpoint)) as http:
        capacity = http.json("GET", f"{ROUTE}/capacity")
    return sum(machine["slots"] for machine in capacity["machines"]), capacity.get("poolSlots", 0)


class CommandJob:
    """Collects changes, and sends them together.

    The job outlives its connection: workers go on with its requests, and the coordinator adopts their results when the
    job is opened again with the same id, spec and requests.
    """

    def __init__(self, spec: Mapping[str, Any]) -> None:
        self.id = f"j-{base64.b32encode(os.urandom(10)).decode().lower()}"
        self.is_open = False
        self._spec = spec
        self._last_seq = 0
        self._stored: dict[str, int] = {}
        """Sizes of uploaded values, least recently used first."""
        self._unfinished: dict[int, tuple[dict[str, Any], set[Value]]] = {}
        self._changes: dict[str, list[Any]] = {}
        self._is_flush_due = False
        self._upload: LineUpload | None = None

    def open(self, endpoint: Endpoint) -> Iterator[dict[str, Any]]:
        """Returns the events, which end with this connection."""
        http = self._http = Http(endpoint)
        created = http.json("POST", ROUTE, {"id": self.id, "spec": self._spec})
        self.id, self._blob_dir = created["id"], created["blobDir"]
        self._stream = http.open("GET", f"{ROUTE}/{self.id}/events")
        self._socket = socket.socket(fileno=os.dup(self._stream.fileno()))
        self._stored.clear()
        self._changes = {"requests": [request for request, _ in self._unfinished.values()]}
        self.is_open, self._is_flush_due = True, bool(self._unfinished)
        return map(json.loads, http.lines(self._stream))

    def add(self, data: bytes, values: set[Value]) -> int:
        seq = self._last_seq = self._last_seq + 1
        request = {"seq": seq, "data": base64.b64encode(data).decode(), "values": [value.digest for value in values]}
        self._unfinished[seq] = request, values
        self._change("requests", request)
        return seq

    def cancel(self, seq: int) -> None:
        del self._unfinished[seq]
        self._change("cancel", seq)

    def acknowledge(self, seq: int) -> None:
        """Usually waits for the next request, which halves the requests of calls that are made one by one."""
        self._unfinished.pop(seq, None)
        self._changes.setdefault("ack", []).append(seq)
        self._is_flush_due |= len(self._changes["ack"]) >= MAX_UNACKNOWLEDGED

    def flush(self, *, close: bool = False) -> None:
        """Call it regularly while requests are unfinished: a refusal may only be raised by a later flush."""
        if self._upload is not None and self._upload.has_failed():
            self._finish_upload()
        if not (self._is_flush_due or close):
            return
        self._store_values()
        # A release must have taken effect before its value is stored again.
        if not close and "release" not in self._changes:
            self._upload = self._upload or LineUpload(self._http.endpoint, f"{ROUTE}/{self.id}/request-stream")
            self._upload.send(self._changes)
        else:
            self._finish_upload()
            self._http.json("POST", f"{ROUTE}/{self.id}/requests", {**self._changes, "close": close})
        self._changes, self._is_flush_due = {}, False

    def read(self, content: Mapping[str, Any]) -> bytes:
        if "data" in content:
            return base64.b64decode(content["data"])
        self._is_flush_due = True  # Large unacknowledged results hold up the job.
        try:
            with open(os.path.join(self._blob_dir, content["blob"]), "rb") as file:
                file.seek(content["offset"])
                return file.read(content["size"])
        except OSError:
            # A restart removes the blobs, and then this request says so.
            blob = b"".join(self._http.chunks(self._http.open("GET", f"{ROUTE}/{self.id}/blobs/{content['blob']}")))
            return blob[content["offset"] :][: content["size"]]

    def replies(self, result: Mapping[str, Any]) -> list[memoryview]:
        rest = memoryview(self.read(result["replies"]) if "replies" in result else b"")
        replies = []
        while rest:
            end = FRAME_HEADER.size + FRAME_HEADER.unpack_from(rest)[1]
            replies.append(rest[FRAME_HEADER.size : end])
            rest = rest[end:]
        return replies

    def close(self) -> None:
        """Kills what still runs."""
        if self.is_open:
            with contextlib.suppress(NightshiftError):
                self._http.json("POST", f"{ROUTE}/{self.id}/cancel", {})
        self.disconnect()

    def disconnect(self) -> None:
        if self.is_open:
            self.is_open = False
            with self._socket, contextlib.suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)
            self._http.close()
            self._drop_upload()

    def disown(self) -> None:
        """The job lives as long as its event stream, so a forked child must not keep that open."""
        if not self.is_open:
            return
        self._socket.close()
        self._drop_upload()
        with open(os.devnull, "rb") as null, contextlib.suppress(OSError, ValueError, AttributeError):
            os.dup2(null.fileno(), self._stream.fileno(), inheritable=False)

    def _finish_upload(self) -> None:
        upload, self._upload = self._upload, None
        if upload is not None:
            upload.finish()

    def _drop_upload(self) -> None:
        upload, self._upload = self._upload, None
        if upload is not None:
            upload.close()

    def _change(self, kind: str, item: object) -> None:
        self._changes.setdefault(kind, []).append(item)
        self._is_flush_due = True

    def _store_values(self) -> None:
        needed = {value.digest: value.data for _, values in self._unfinished.values() for value in values}
        for digest, data in needed.items():
            if self._stored.pop(digest, None) is None:
                headers = {"content-type": "application/octet-stream"}
                self._http.read_json(self._http.open("PUT", f"{ROUTE}/{self.id}/values/{digest}", data, headers))
            self._stored[digest] = len(data)
        while len(self._stored) > len(needed) and (
            len(self._stored) > MAX_STORED_VALUES or sum(self._stored.values()) > MAX_STORED_BYTES
        ):
            oldest = next(iter(self._stored))
            del self._stored[oldest]
            self._change("release", oldest)
