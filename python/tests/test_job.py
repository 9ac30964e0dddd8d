"""The stream of requests from the executor to the coordinator."""

import contextlib
from collections.abc import Iterator

import pytest
from support import Machine, until

from nightshift import NightshiftError
from nightshift._caller import Caller
from nightshift._endpoint import find_local
from nightshift._http import LineUpload
from nightshift._job import ROUTE, CommandJob
from nightshift._runner import RunOptions


@pytest.fixture
def job(cluster: Machine) -> Iterator[CommandJob]:
    with contextlib.closing(CommandJob(Caller(RunOptions(), None).job_spec())) as job:
        job.open(find_local())
        yield job


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ({"ack": "all"}, "NS_E_USAGE"),
        ({"requests": [{"seq": 1, "data": "", "values": ["0" * 64]}]}, "NS_E_BLOB_MISSING"),
    ],
)
def test_a_refused_line_is_reported_before_the_body_ends(job: CommandJob, line: object, code: str) -> None:
    upload = LineUpload(find_local(), f"{ROUTE}/{job.id}/request-stream")
    upload.send({})
    assert not upload.has_failed()
    upload.send(line)
    until(upload.has_failed)
    upload.send({})
    with pytest.raises(NightshiftError) as raised:
        upload.finish()
    assert raised.value.code == code
