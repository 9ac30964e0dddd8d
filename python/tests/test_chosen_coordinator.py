import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

import nightshift
from nightshift import NightshiftError

LAB = "https://lab.example:4800"


@pytest.fixture
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The data directory of a machine that is logged in to a lab."""
    for name in ("data", "config", "cluster"):
        (tmp_path / name).mkdir()
        monkeypatch.setenv(f"NIGHTSHIFT_{name.upper()}", str(tmp_path / name))
    (tmp_path / "config" / "api.json").write_text(json.dumps({"url": LAB, "token": "key"}))
    (tmp_path / "cluster" / "coordinator").mkdir()
    (tmp_path / "data" / "coordinator").mkdir()
    (tmp_path / "data" / "coordinator" / "identity.key").touch()
    return tmp_path / "data"


@pytest.mark.parametrize(("choice", "command"), [("own", "up"), ("cluster", "cluster up"), (None, "up")])
def test_a_stopped_coordinator_is_not_replaced_by_a_login(data: Path, choice: str | None, command: str) -> None:
    if choice is not None:
        (data / "chosen-coordinator").write_text(choice)
    with pytest.raises(NightshiftError) as error:
        nightshift.connect()
    assert error.value.code == "NS_E_NO_COORDINATOR"
    assert f'"nightshift {command}"' in str(error.value.remedy)


def test_uses_a_login_that_was_chosen_last(data: Path) -> None:
    (data / "chosen-coordinator").write_text("login")
    with nightshift.connect() as client:
        assert client._http.endpoint.url == LAB


@pytest.mark.parametrize(
    ("status", "code"), [(502, "NS_E_NO_COORDINATOR"), (504, "NS_E_NO_COORDINATOR"), (413, "NS_E_TOO_LARGE")]
)
def test_understands_a_proxy(status: int, code: str) -> None:
    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_error(status)

    with HTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever).start()
        try:
            with pytest.raises(NightshiftError) as error:
                nightshift.connect(f"http://127.0.0.1:{proxy.server_port}", key="key").request("GET", "/v1/dev/apps")
        finally:
            proxy.shutdown()
    assert error.value.code == code
