"""Finds the coordinator, in the same places as the command line."""

import json
import os
import re
import shlex
import socket
import stat
import sys
from dataclasses import dataclass, field
from pathlib import Path

from ._errors import NightshiftError


@dataclass(frozen=True)
class Endpoint:
    url: str
    token: str = field(repr=False)
    ca: str | None = None
    """PEM certificate to trust instead of the system's."""
    data_dir: Path | None = None
    """Set only for the user's own coordinator on this machine."""
    pid: int | None = None
    boot: str | None = None
    mark: str | None = None

    def has_stopped(self) -> bool:
        """Whether a local node is gone. Another user may be listening on its port by now."""
        if self.data_dir is None:
            return False
        if self.pid is None or self.token not in _read_text(self.data_dir / "api.json"):
            return True
        if self.boot is not None and self.boot != _read_text("/proc/sys/kernel/random/boot_id"):
            return True
        if self.mark is not None:
            fields = _read_text(f"/proc/{self.pid}/stat").rpartition(")")[2].split()
            return not fields or fields[0] == "Z" or self.mark != f"{self.pid}-{fields[19]}"
        try:
            os.kill(self.pid, 0)
        except OSError:
            return True
        return False


def find_chosen() -> Endpoint:
    """The coordinator that `up`, `cluster up` or `login` chose last. One that is down is never replaced by another."""
    choice = _read_choice()
    if choice == "login" and (login := _find_login()):
        return login
    has_local = any((path / name).exists() for path in _candidate_dirs() for name in ("identity.key", "api.json"))
    if choice is None and not has_local and (login := _find_login()):
        return login
    return find_local()


def find_local(data_dir: str | os.PathLike[str] | None = None) -> Endpoint:
    """The user's running coordinator on this machine. Raises NS_E_NO_COORDINATOR."""
    directories = _candidate_dirs() if data_dir is None else [Path(data_dir)]
    for directory in directories:
        endpoint = _read_endpoint(directory.absolute(), is_local=True)
        if endpoint is not None and not endpoint.has_stopped():
            return endpoint
    remedy = f'start it with "{_start_command(directories[-1])}"'
    raise NightshiftError("NS_E_NO_COORDINATOR", f"no coordinator runs on {data_dir or 'this machine'}", remedy)


def _start_command(directory: Path) -> str:
    cluster, own = _coordinator_dirs()
    commands = {cluster.absolute(): "nightshift cluster up", own.absolute(): "nightshift up"}
    return commands.get(directory.absolute(), f"nightshift coordinator --data {shlex.quote(str(directory))}")


def _read_choice() -> str | None:
    cluster, own = _coordinator_dirs()
    choice = _read_text(own.parent / "chosen-coordinator")
    if choice == "cluster" and not cluster.exists():
        return "own"
    return choice if choice in ("own", "cluster", "login") else None


def _candidate_dirs() -> list[Path]:
    cluster, own = _coordinator_dirs()
    match _read_choice():
        case "own":
            return [own]
        case "cluster":
            return [cluster]
        case _:
            return [cluster, own]


def _find_login() -> Endpoint | None:
    """The coordinator that `nightshift login` has saved."""
    directory = os.environ.get("NIGHTSHIFT_CONFIG") or _user_dir("XDG_CONFIG_HOME", ".config", "Preferences")
    return _read_endpoint(Path(directory), is_local=False)


def cache_dir() -> Path:
    return Path(os.environ.get("NIGHTSHIFT_CACHE") or _user_dir("XDG_CACHE_HOME", ".cache", "Caches")).resolve()


def _user_dir(variable: str, linux: str, macos: str) -> Path:
    if sys.platform == "darwin":
        return Path.home() / "Library" / macos / "nightshift"
    # The XDG specification has relative paths ignored.
    chosen = Path(os.environ.get(variable, ""))
    return (chosen if chosen.is_absolute() else Path.home() / linux) / "nightshift"


def _coordinator_dirs() -> tuple[Path, Path]:
    """Those of the test cluster and of this machine's own coordinator."""
    default = _user_dir("XDG_DATA_HOME", ".local/share", "Application Support")
    # Machines that share a home directory each have their own below hosts/.
    host = default / "hosts" / re.sub(r"[^\w.-]|^\.", "_", socket.gethostname(), flags=re.ASCII)
    machine = host if os.path.exists(host) else default
    data = Path(os.environ.get("NIGHTSHIFT_DATA") or default)
    cluster = Path(os.environ.get("NIGHTSHIFT_CLUSTER") or machine / "cluster")
    return cluster / "coordinator", (machine if data == default else data) / "coordinator"


def _read_endpoint(directory: Path, *, is_local: bool) -> Endpoint | None:
    path = directory / "api.json"
    try:
        with path.open("rb") as file:
            status = os.fstat(file.fileno())
            # Whoever writes this file chooses the server whose replies are unpickled.
            if status.st_uid not in (os.geteuid(), 0) or status.st_mode & stat.S_IWOTH:
                raise PermissionError("another user owns it or may write to it")
            fields = json.load(file)
        url, token = fields["url"], fields["token"]
        if not is_local and "contact" in fields:
            message = "Python cannot use a login that was made with an invitation or a login code"
            remedy = 'log in over HTTPS with "nightshift login ADDRESS", or run Python on the coordinator\'s machine'
            raise NightshiftError("NS_E_NO_COORDINATOR", message, remedy)
        url_pattern = r"http://127\.0\.0\.1:\d+" if is_local else r"https?://\S+"
        if not re.fullmatch(url_pattern, url) or not re.fullmatch(r"[\w-]{1,256}", token, re.ASCII):
            raise ValueError("invalid URL or token")
        if not is_local:
            return Endpoint(url, token, fields.get("ca"))
        return Endpoint(url, token, None, directory, int(fields["pid"]), fields.get("boot"), fields.get("mark"))
    except FileNotFoundError, NotADirectoryError:
        return None
    except PermissionError as error:
        remedy = "run Python as the user who runs the node"
        raise NightshiftError("NS_E_UNAUTHORIZED", f"cannot use {path}: {error}", remedy) from None
    except (OSError, ValueError, KeyError, TypeError) as error:
        remedy = "start the coordinator again: it replaces the file" if is_local else 'run "nightshift login" again'
        raise NightshiftError("NS_E_DATA_CORRUPT", f"{path} is corrupt", remedy) from error


def _read_text(path: str | Path) -> str:
    try:
        with open(path, "rb", buffering=0) as file:
            return file.read().decode(errors="replace").strip()
    except OSError:
        return ""
