"""Uploads the input and the app directories of a job."""

import hashlib
import io
import json
import os
import re
import shutil
import subprocess
import unicodedata
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Any

from ._endpoint import Endpoint
from ._errors import NightshiftError
from ._http import READ_BYTES, Http

StrPath = str | os.PathLike[str]

CONTENT = "/v1/computing/content"
DESCRIPTORS = {"s3": "aws", "gs": "gcs", "az": "azure", "http": "url", "https": "url"}
OS_METADATA_FILES = (".DS_Store", "Thumbs.db", "desktop.ini")
MAX_INPUT_FILES = 100_000


def data_location(address: object, secret: str | None) -> dict[str, Any] | None:
    """Parses a URL such as s3://bucket/logs/*.gz. None for anything else."""
    match = re.fullmatch(r"([a-z][a-z0-9]+)://([^/]*)(.*)", address) if isinstance(address, str) else None
    if match is None:
        return None
    if match[1] not in DESCRIPTORS:
        remedy = "use a path, or s3://, gs://, az:// or https://"
        raise NightshiftError("NS_E_INPUT_UNREADABLE", f"{match[1]}:// is not a supported URL scheme", remedy)
    descriptor = DESCRIPTORS[match[1]]
    params = {"url": match[0]} if descriptor == "url" else {"bucketName": match[2], "name": match[3]}
    return {"dataSourceDescriptor": descriptor, "params": params | ({"secretId": secret} if secret else {})}


def upload_input(
    http: Http, input: StrPath | bytes, trust: str | None, with_hidden: bool | None
) -> list[dict[str, Any]]:
    if isinstance(input, bytes):
        return [_upload(http, "data.bin", io.BytesIO(input))]
    try:
        root = Path(os.path.realpath(input, strict=True))
        files = {Path(input).name: root} if root.is_file() else _select(http, root, trust, with_hidden)
        # the order of all clients: by UTF-16 code unit
        names = sorted(files, key=lambda name: unicodedata.normalize("NFC", name).encode("utf-16-be"))
        return [_upload(http, name, files[name].open("rb")) for name in names]
    except (OSError, UnicodeError) as error:
        remedy = "pass a readable file, or a directory of such files with UTF-8 names"
        raise NightshiftError("NS_E_INPUT_UNREADABLE", f"cannot read {input}: {error}", remedy) from None


def _select(http: Http, root: Path, trust: str | None, with_hidden: bool | None) -> dict[str, Path]:
    """Hidden files, such as keys and version history, reach untrusted machines only if the user says so."""
    files: dict[str, Path] = {}
    for name, path in _walk([root], ""):
        files[name] = path
        if len(files) > MAX_INPUT_FILES:
            raise OSError(f"it holds more than {MAX_INPUT_FILES} files")
    hidden = [name for name, path in files.items() if not with_hidden and "/." in f"/{name}/{path.relative_to(root)}"]
    if hidden and not _stays_private(http, trust):
        if with_hidden is None:
            message = f"{root} has hidden files, such as {hidden[0]}, which untrusted machines may get"
            raise NightshiftError("NS_E_USAGE", message, "hidden=True sends them, and hidden=False leaves them out")
        for name in hidden:
            del files[name]
    if not files:
        raise OSError("the directory holds no file")
    return files


def _stays_private(http: Http, trust: str | None) -> bool:
    is_own = http.endpoint.data_dir is not None
    return is_own and (trust in ("private", "local") or http.json("GET", "/v1/computing/status")["isPrivate"])


def _walk(directories: list[Path], prefix: str) -> Iterator[tuple[str, Path]]:
    """Yields names and real paths. `directories` leads from the input to the one that is listed."""
    root = directories[0]
    for entry in directories[-1].iterdir():
        name, real = prefix + entry.name, Path(os.path.realpath(entry, strict=True))
        if root not in real.parents or real in directories:
            raise OSError(f"{name} is a symlink that leaves its directory")
        if ".git" in real.relative_to(root).parts and ".git" not in name.split("/"):
            raise OSError(f"{name} is a symlink into .git")
        if not real.is_file():
            yield from _walk([*directories, real], f"{name}/")
        elif entry.name not in OS_METADATA_FILES:
            yield name, real


def _upload(http: Http, name: str, file: IO[bytes]) -> dict[str, Any]:
    """Closes the file. Sends it only if the coordinator lacks its content."""
    with file:
        digest = hashlib.sha256()
        while chunk := file.read(READ_BYTES):
            digest.update(chunk)
        content = {"sha256": digest.hexdigest(), "size": file.tell()}
        # A response to HEAD has no body, so the upload is left to explain an error.
        known = http.open("HEAD", f"{CONTENT}/{digest.hexdigest()}", accept=tuple(range(400, 500)))
        known.drain_conn()
        if known.status != 200:
            file.seek(0)
            content = http.read_json(http.open("PUT", CONTENT, file, {"content-type": "application/octet-stream"}))
    return {"path": unicodedata.normalize("NFC", name), "sha256": content["sha256"], "size": content["size"]}


def block_name(block: StrPath) -> str:
    return block if isinstance(block, str) else os.path.abspath(block)


def is_directory(name: str) -> bool:
    """Whether a block is given as a path, and not by the name that it was pushed under."""
    return name.startswith(".") or "/" in name


def prepare_directories(
    endpoint: Endpoint, request: dict[str, Any], intent: dict[str, Any] | None, hidden: bool | None
) -> dict[str, Any]:
    """Has the command line upload the request's blocks and assets, and apply their template."""
    if hidden is not None:
        request = request | {"hidden": hidden}
    preparation = {"request": request} | ({} if intent is None else {"intent": intent})
    return dict(call_cli(endpoint, preparation)["request"])


def call_cli(endpoint: Endpoint, preparation: dict[str, Any]) -> dict[str, Any]:
    """Has the command line upload something to this coordinator, and returns its reply."""
    address = {"url": endpoint.url, "key": endpoint.token} | ({"ca": endpoint.ca} if endpoint.ca else {})
    target = {"address": address} if endpoint.data_dir is None else {"dataDir": str(endpoint.data_dir)}
    command = [*_find_cli(endpoint), "job", "prepare", "--output", "json"]
    process = subprocess.run(command, input=json.dumps(preparation | target).encode(), capture_output=True)
    stderr = process.stderr.decode(errors="replace").strip()
    try:
        reply = json.loads(process.stdout)
    except ValueError:
        raise NightshiftError("NS_E_PROTOCOL", f"nightshift failed: {stderr}", 'run "nightshift doctor"') from None
    if error := reply.get("error"):
        raise NightshiftError(error["code"], error["message"], error["remedy"])
    for warning in re.findall(r"Warning: (.*)", stderr):
        warnings.warn(warning, stacklevel=4)
    return dict(reply)


def _find_cli(endpoint: Endpoint) -> list[str]:
    """Prefers the program of the local coordinator, because a notebook's PATH often lacks npm's directory."""
    cmdline = Path(f"/proc/{endpoint.pid}/cmdline")
    words = os.fsdecode(cmdline.read_bytes()).split("\0")[:2] if cmdline.exists() else [""]
    if words[-1].endswith("/cli/main.js") and all(os.path.isabs(word) and os.path.exists(word) for word in words):
        return words
    if program := shutil.which("nightshift"):
        return [program]
    what = "an app directory or an asset"
    remedy = 'put it in PATH, or run "nightshift app push" or "nightshift asset push" elsewhere and pass the name'
    raise NightshiftError("NS_E_USAGE", f"{what} is read by the nightshift command, which is missing", remedy)
