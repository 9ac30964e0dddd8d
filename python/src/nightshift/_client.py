"""Submits ordinary jobs."""

import json
import os
import re
from collections.abc import Iterable, Mapping
from typing import Any

from ._assets import Assets, asset_sources
from ._connection import Connection
from ._endpoint import Endpoint, find_chosen
from ._errors import NightshiftError
from ._job_handle import JOBS, Job
from ._job_inputs import StrPath, block_name, data_location, is_directory, prepare_directories, upload_input
from ._open_job import OpenJob


def connect(url: str | None = None, key: str | None = None, *, ca: str | None = None) -> Client:
    """Connects to the coordinator at `url`. Defaults to the one that `nightshift up` or `login` chose last.

    `ca` is the PEM text of a self-signed certificate.
    """
    if url is None and key is None:
        return Client(find_chosen())
    if not re.match(r"https?://", url or "") or not re.fullmatch(r"\s*[!-~]+\s*", key or ""):
        remedy = '"nightshift key create NAME" prints both'
        raise NightshiftError("NS_E_USAGE", "connect() needs both an http or https URL and a key, or neither", remedy)
    # localhost also resolves to ::1, where another local user may be listening.
    address = re.sub(r"^http://localhost(?=[:/]|$)", "http://127.0.0.1", str(url))
    return Client(Endpoint(address, str(key).strip(), ca))


class Client(Connection):
    """A connection to a coordinator. Failures are raised as NightshiftError."""

    @property
    def assets(self) -> Assets:
        """Pushes, lists and removes assets, such as a model's weights."""
        return Assets(self)

    def run(
        self,
        app: StrPath | None = None,
        *,
        input: StrPath | bytes | Job | None = None,
        after: Job | str | Iterable[Job | str] = (),
        reuse: Job | str | None = None,
        partitioner: StrPath | None = None,
        assembler: StrPath | None = None,
        params: Mapping[str, Any] | None = None,
        config: Mapping[str, Any] | None = None,
        name: str | None = None,
        template_id: str | None = None,
        output: str | None = None,
        assets: Mapping[str, StrPath] | None = None,
        share_assets: bool = False,
        secret: str | None = None,
        hidden: bool | None = None,
        allow_process_isolation: bool = False,
    ) -> Job:
        """Starts a job. A block is a name, or a directory such as `./hello`; `input` is a path, a URL or the data.

        The job starts once those of `after` have completed. A job as `input`, or "job:ID", also supplies its output.
        It takes over the results of `reuse` that still hold, and without `app` it repeats that job.

        `assets` gives each directory below `$ASSETS_DIR` an asset's name, a path such as `./checkpoint`, or
        "hf:OWNER/NAME". Untrusted workers get one that is not public only with `share_assets`.
        """
        request = self._prepare(
            app,
            {"run": True},
            input=input,
            after=after,
            reuse=reuse,
            partitioner=partitioner,
            assembler=assembler,
            params=params,
            config=config,
            name=name,
            template_id=template_id,
            output=output,
            assets=assets,
            share_assets=share_assets,
            secret=secret,
            hidden=hidden,
            allow_process_isolation=allow_process_isolation,
        )
        return self.job(self.request("POST", JOBS, request | {"run": True})["job"]["id"])

    def open(self, app: StrPath | None = None, *, name: str, **options: Any) -> OpenJob:
        """Starts a job that takes further chunks. If you have one of this name, in any state, it returns that one.

        It takes the options of `run`.
        """
        request = self._prepare(app, {}, name=name, **options)
        run = self._call("POST", f"{JOBS}/open", request)["job"]["run"]
        return OpenJob(run["id"], self, run["open"]["cursor"])

    def _prepare(
        self,
        app: StrPath | None,
        intent: dict[str, Any],
        *,
        input: StrPath | bytes | Job | None = None,
        after: Job | str | Iterable[Job | str] = (),
        reuse: Job | str | None = None,
        partitioner: StrPath | None = None,
        assembler: StrPath | None = None,
        params: Mapping[str, Any] | None = None,
        config: Mapping[str, Any] | None = None,
        name: str | None = None,
        template_id: str | None = None,
        output: str | None = None,
        assets: Mapping[str, StrPath] | None = None,
        share_assets: bool = False,
        secret: str | None = None,
        hidden: bool | None = None,
        allow_process_isolation: bool = False,
    ) -> dict[str, Any]:
        """Uploads what is local, and returns the body of the request.

        The coordinator first checks the request with the fields of `intent`.
        """
        blocks = {
            kind: block_name(block)
            for kind, block in (("app", app), ("partitioner", partitioner), ("assembler", assembler))
            if block is not None
        }
        request: dict[str, Any] = {**blocks, "params": dict(params or {}), "config": dict(config or {})}
        request |= {key: value for key, value in (("name", name), ("templateId", template_id)) if value is not None}
        try:
            json.dumps(request, allow_nan=False)
        except (TypeError, ValueError) as error:
            remedy = "use only strings, finite numbers, lists and dicts in params and config"
            raise NightshiftError("NS_E_USAGE", f"the job is not JSON: {error}", remedy) from None
        request |= self._predecessor_fields(after, input)
        trust = request["config"].get("trust")
        if reuse is not None:
            request["reuse"] = reuse.id if isinstance(reuse, Job) else reuse
            if app is None and template_id is None and trust is None:
                trust = self.job(request["reuse"]).status()["verification"]["trust"]
        if output is not None:
            request["dataDestination"] = data_location(output, secret)
            if request["dataDestination"] is None:
                raise NightshiftError("NS_E_USAGE", f"{output} is not a URL", "leave it out, and call job.download()")
        if source := data_location(input, secret):
            request["dataSource"] = source
        if share_assets:
            request["shareAssets"] = True
        if assets:
            request |= {"assets": asset_sources(assets)} | ({} if secret is None else {"secret": secret})
        local_input = None if source or isinstance(input, Job) or "inputFrom" in request else input
        if local_input is not None:
            # Without an input, the request would repeat that of the job that it reuses.
            intent = intent | {"files": [{"path": "unsent", "sha256": "0" * 64, "size": 0}]}
        if assets or any(map(is_directory, blocks.values())):
            request["allowProcessIsolation"] = allow_process_isolation
            request = prepare_directories(self._connection().endpoint, request, intent, hidden)
        else:
            if app is not None:
                request.setdefault("name", app)
            self.request("POST", f"{JOBS}/check", request | intent)
        if local_input is not None:
            request["files"] = upload_input(self._connection(), local_input, trust, hidden)
        return request

    def job(self, id: str) -> Job:
        """A handle to an existing job."""
        return Job(id, self)

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _predecessor_fields(self, after: Job | str | Iterable[Job | str], input: object) -> dict[str, Any]:
        jobs = [after] if isinstance(after, Job | str) else list(after)
        fields: dict[str, Any] = {"after": [job.id if isinstance(job, Job) else job for job in jobs]} if jobs else {}
        if isinstance(input, Job):
            fields["inputFrom"] = input.id
        elif isinstance(input, str) and input.startswith("job:") and not os.path.exists(input):
            fields["inputFrom"] = input.removeprefix("job:")
        return fields
