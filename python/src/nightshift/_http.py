"""The coordinator's HTTP API. Every failure is a NightshiftError."""

import json
import socket
import ssl
from collections.abc import Iterable, Iterator, Mapping
from http.client import HTTPConnection, HTTPException
from typing import IO, Any

import urllib3

from ._endpoint import Endpoint
from ._errors import NightshiftError
from ._versions import PROTOCOL_VERSION

CONNECT_TIMEOUT_S = 30
STREAM_TIMEOUT_S = 60
"""Event streams carry a heartbeat every 15 s."""
READ_BYTES = 256 * 1024


class Http:
    """Thread-safe. Ignores proxy variables and redirects, so that the token reaches only the endpoint."""

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        self._has_same_protocol = False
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
        if not self._has_same_protocol:
            self._require_same_protocol(timeout)
        return self._send(method, path, body, headers, timeout=timeout, accept=accept)

    def _require_same_protocol(self, timeout: float | None) -> None:
        """A coordinator of another version could ignore a field of a request, and run another job than was asked."""
        response = self._send("GET", "/v1/computing/version", None, None, timeout=timeout, accept=(404,))
        body = self.read_json(response)
        # Version 1 has no such route.
        if response.status == 404:
            raise _version_mismatch(1)
        theirs = body.get("protocol") if isinstance(body, dict) else None
        if not isinstance(theirs, int):
            raise _unexpected("it names no protocol version")
        if theirs != PROTOCOL_VERSION:
            raise _version_mismatch(theirs)
        self._has_same_protocol = True

    def _send(
        self,
        method: str,
        path: str,
        body: bytes | IO[bytes] | Iterable[bytes] | None,
        headers: Mapping[str, str] | None,
        *,
        timeout: float | None,
        accept: tuple[int, ...],
    ) -> urllib3.BaseHTTPResponse:
        if self.endpoint.has_stopped():
            raise _unreachable(self.endpoint, "it has stopped")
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
            raise _unreachable(self.endpoint, error) from None
        if 200 <= response.status < 300 or response.status in accept:
            return response
        try:
            text = b"".join(self.chunks(response))
        except NightshiftError:
            text = b""
        raise _refusal(self.endpoint, f"{method} {path}", response.status, text)

    def chunks(self, response: urllib3.BaseHTTPResponse) -> Iterator[bytes]:
        """Yields the body as it arrives."""
        try:
            yield from response.stream(READ_BYTES)
        except urllib3.exceptions.HTTPError as error:
            raise _unreachable(self.endpoint, error) from None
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


class LineUpload:
    """A POST to the local coordinator whose body is sent a line at a time, at a fraction of the cost of a request each.

    The coordinator responds when the body ends, or as soon as it refuses a line.
    """

    def __init__(self, endpoint: Endpoint, path: str) -> None:
        self._endpoint = endpoint
        self._path = path
        if endpoint.has_stopped():
            raise _unreachable(endpoint, "it has stopped")
        self._connection = HTTPConnection(endpoint.url.removeprefix("http://"), timeout=CONNECT_TIMEOUT_S)
        self._connection.putrequest("POST", path)
        self._connection.putheader("authorization", f"Bearer {endpoint.token}")
        self._connection.putheader("content-type", "application/x-ndjson")
        self._connection.putheader("transfer-encoding", "chunked")
        try:
            self._connection.endheaders()
        except OSError as error:
            self.close()
            raise _unreachable(endpoint, error) from None
        self._socket: socket.socket = self._connection.sock
        self._socket.settimeout(None)

    def send(self, value: object) -> None:
        line = json.dumps(value).encode() + b"\n"
        try:
            self._socket.sendall(b"%x\r\n%b\r\n" % (len(line), line))
        except OSError as error:
            raise _unreachable(self._endpoint, error) from None

    def has_failed(self) -> bool:
        """If so, `finish` raises the reason."""
        try:
            self._socket.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except OSError as error:
            return not isinstance(error, BlockingIOError)
        return True

    def finish(self) -> None:
        """Returns once the coordinator has taken all lines."""
        try:
            self._socket.sendall(b"0\r\n\r\n")
            with self._connection.getresponse() as response:
                text = response.read()
        except (OSError, HTTPException) as error:
            raise _unreachable(self._endpoint, error) from None
        finally:
            self.close()
        if response.status != 200:
            raise _refusal(self._endpoint, f"POST {self._path}", response.status, text)

    def close(self) -> None:
        self._connection.close()


def _refusal(endpoint: Endpoint, request: str, status: int, text: bytes) -> NightshiftError:
    try:
        fields = json.loads(text)["error"]
        return NightshiftError(fields["code"], fields["message"], fields.get("remedy", "see docs/codes.md"))
    except ValueError, KeyError, TypeError:
        return _bare_status(endpoint, request, status)


def _bare_status(endpoint: Endpoint, request: str, status: int) -> NightshiftError:
    """For a response that no route of the coordinator has made."""
    match status:
        case 503:
            return _unreachable(endpoint, "it is stopping")
        case 502 | 504:
            return _unreachable(endpoint, f"its proxy reports {status}")
        case 413:
            remedy = 'have its operator lift that limit; in nginx, with "client_max_body_size 0"'
            message = f"a proxy before {endpoint.url} refuses the size of a request"
            return NightshiftError("NS_E_TOO_LARGE", message, remedy)
        case _:
            return _unexpected(f"{status} to {request}")


def _unreachable(endpoint: Endpoint, why: object) -> NightshiftError:
    message = f"the coordinator at {endpoint.url} does not answer: {why}"
    return NightshiftError("NS_E_NO_COORDINATOR", message, 'start it again, for example with "nightshift up"')


def _version_mismatch(theirs: int) -> NightshiftError:
    message = f"the coordinator speaks protocol version {theirs}, this Python package {PROTOCOL_VERSION}"
    if theirs > PROTOCOL_VERSION:
        return NightshiftError("NS_E_VERSION", message, "install the Python package of the coordinator's release")
    return NightshiftError("NS_E_VERSION", message, "upgrade Nightshift on the coordinator's machine, and restart it")


def _unexpected(what: str) -> NightshiftError:
    remedy = "check that the coordinator runs the same version, and that nothing else listens on its port"
    return NightshiftError("NS_E_PROTOCOL", f"unexpected response from the coordinator: {what}", remedy)
