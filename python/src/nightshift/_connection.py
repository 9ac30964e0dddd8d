"""Requests to a coordinator that may restart."""

import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from ._endpoint import Endpoint, find_local
from ._errors import NightshiftError
from ._http import Http

RETRY_S = 0.5


class Connection:
    def __init__(self, endpoint: Endpoint) -> None:
        self._http = Http(endpoint)

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Calls any route with JSON."""
        return self._connection().json(method, path, body)

    def close(self) -> None:
        """Closes the connections. Jobs keep running."""
        self._http.close()
        self._http = Http(self._http.endpoint)

    def _call(self, method: str, path: str, body: object = None) -> Any:
        """Repeats an idempotent request until the coordinator answers."""
        return next(self._follow(lambda http: [http.json(method, path, body)]))

    def _connection(self) -> Http:
        """A local coordinator has a new port and token after each start."""
        data_dir = self._http.endpoint.data_dir
        if data_dir is not None and self._http.endpoint.has_stopped():
            if not data_dir.exists():
                raise NightshiftError("NS_E_JOB_UNKNOWN", f"{data_dir} was removed", "connect and submit again")
            self._http = Http(find_local(data_dir))
        return self._http

    def _follow[T](self, read: Callable[[Http], Iterable[T]], deadline: float | None = None) -> Iterator[T]:
        """Calls `read` again after each outage."""
        while True:
            try:
                yield from read(self._connection())
                return
            except NightshiftError as error:
                if error.code != "NS_E_NO_COORDINATOR":
                    raise
                if deadline is not None and time.monotonic() >= deadline:
                    raise TimeoutError(error.message) from None
            time.sleep(RETRY_S)
