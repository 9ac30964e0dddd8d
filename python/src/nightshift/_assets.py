"""Assets: named, read-only file trees that apps find in `$ASSETS_DIR`."""

import builtins
import os
from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import quote

from ._connection import Connection
from ._job_inputs import StrPath, call_cli

ASSETS = "/v1/dev/assets"


class Assets:
    """The user's assets on a coordinator."""

    def __init__(self, client: Connection) -> None:
        self._client = client

    def push(
        self,
        name: str,
        source: StrPath,
        *,
        files: str | Iterable[str] | None = None,
        hidden: bool | None = None,
        secret: str | None = None,
    ) -> dict[str, Any]:
        """Gives a name to a new version, and returns that. Only the pieces that the coordinator lacks are sent.

        `source` is a file, a directory, "hf:OWNER/NAME", an HTTPS URL or a bucket. `files` are globs.
        """
        globs = [files] if isinstance(files, str) else files and list(files)
        options = {key: it for key, it in (("files", globs), ("hidden", hidden), ("secret", secret)) if it is not None}
        push = {"name": name, "source": _source_text(source), "options": options}
        return dict(call_cli(self._client._connection().endpoint, {"push": push})["asset"])

    def list(self) -> builtins.list[dict[str, Any]]:
        """All versions, oldest first."""
        return [*self._client.request("GET", ASSETS)["assets"]]

    def remove(self, name: str) -> None:
        """Removes all versions of a name, or the one that "NAME@VERSION" or "sha256:VERSION" means."""
        self._client.request("DELETE", f"{ASSETS}/{quote(name, safe='')}")


def asset_sources(assets: Mapping[str, StrPath]) -> dict[str, str]:
    """The `assets` of a request."""
    return {slot: _source_text(source) for slot, source in assets.items()}


def _source_text(source: StrPath) -> str:
    """A path object is never the name of an asset, although `Path("./t5")` has lost its dot."""
    return source if isinstance(source, str) else os.path.abspath(source)
