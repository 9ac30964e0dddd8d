"""The coordinator's HTTP API. Every failure is a NightshiftError."""

import json
import ssl
from collections.abc import Iterable, Iterator, Mapping
from typing import IO, Any

import urllib3

from ._endpoint import Endpoint
from ._errors import NightshiftError

CONNECT_TIMEOUT_S = 30
STREAM_TIMEOUT_S = 60
"""Event streams carry a heartbeat every 15 s."""
READ_BYTES = 256 * 1024


class Http:
    """Thread-safe. Ignores proxy variables and redirects, so that the token reaches only the endpoint."""

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        try:
            tls = {"ssl_context": ssl.create_default_context(cadata=endpoint.ca)} if endpoint.ca else {}
            url = urllib3.util.parse_url(endpoint.url)
            self._prefix = (url.path or "").rstrip("/")
            self._pool = urllib3.PoolManager(maxsize=4, blocksize=READ_BYTES).connection_from_url(endpoint.url, tls)
        except (ValueError, ssl.SSLError) as error:
            remedy = "pass an http or https URL, and a certificate as PEM text"
            raise NightshiftError("NS_E_USAGE", f"cannot connect to {endpoint.url}: {error}", remedy) from None

    def json(self, method: str, path: str, body: object = None) -> Any:
        """Sends `body` as JSON, and parses the response."""
        if body is None:
            return self.read_json(self.open(method, path))
        return self.read_json(self.open(method, path, json.dumps(body).encode(), {"content-type": "application/json"}))

    def open(
        self,
        method: str,
        path: str,
        body: bytes | IO[bytes] | Iterable[bytes] | None = None,
        headers: Mapping[str, str] | None = None,
        *,
        timeout: float | None = None,
        accept: tuple[int, ...] = (),
    ) -> urllib3.BaseHTTPResponse:
        """Returns an unread response whose status is 2xx or in `accept`. `timeout` limits silence."""
        if self.endpoint.has_stopped():
            raise self._unreachable("it has stopped")
        try:
            response = self._pool.urlopen(
                method,
                self._prefix + path,
                body,
                {**(headers or {}), "authorization": f"Bearer {self.endpoint.token}"},
                retries=False,
                redirect=False,
                preload_content=False,
                timeout=urllib3.Timeout(connect=CONNECT_TIMEOUT_S, read=timeout),
            )
        except urllib3.exceptions.SSLError as error:
            remedy = "if its certificate is self-signed, pass it as ca; otherwise check the address"
            raise NightshiftError("NS_E_PROTOCOL", f"TLS with {self.endpoint.url} failed: {error}", remedy) from None
        except urllib3.exceptions.HTTPError as error:
            raise self._unreachable(error) from None
        if 200 <= response.status < 300 or response.status in accept:
            return response
        try:
            fields = self.read_json(response)["error"]
            failure = NightshiftError(fields["code"], fields["message"], fields.get("remedy", "see docs/codes.md"))
        except (NightshiftError, KeyError, TypeError):
            what = f"{response.status} to {method} {path}"
            failure = self._unreachable("it is stopping") if response.status == 503 else _unexpected(what)
        raise failure

    def chunks(self, response: urllib3.BaseHTTPResponse) -> Iterator[bytes]:
        """Yields the body as it arrives."""
        try:
            yield from response.stream(READ_BYTES)
        except urllib3.exceptions.HTTPError as error:
            raise self._unreachable(error) from None
        finally:
            response.close()
            response.release_conn()

    def lines(self, response: urllib3.BaseHTTPResponse) -> Iterator[bytes]:
        """Yields the body's complete lines, except empty ones."""
        rest = b""
        for chunk in self.chunks(response):
            *lines, rest = (rest + chunk).split(b"\n")
            yield from filter(None, lines)

    def read_json(self, response: urllib3.BaseHTTPResponse) -> Any:
        text = b"".join(self.chunks(response))
        try:
            return json.loads(text or b"{}")
        except ValueError:
            raise _unexpected(repr(text[:80])) from None

    def close(self) -> None:
        self._pool.close()

    def _unreachable(self, why: object) -> NightshiftError:
        message = f"the coordinator at {self.endpoint.url} does not answer: {why}"
        return NightshiftError("NS_E_NO_COORDINATOR", message, 'start it again, for example with "nightshift up"')


def _unexpected(what: str) -> NightshiftError:
    remedy = "check that the coordinator runs the same version, and that nothing else listens on its port"
    return NightshiftError("NS_E_PROTOCOL", f"unexpected response from the coordinator: {what}", remedy)
