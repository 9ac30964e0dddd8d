import dataclasses
import hashlib
import json
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from support import Machine, write

import nightshift
from nightshift import NightshiftError

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def app(cluster: Machine) -> Path:
    """Counts words, and is also pushed as "hello"."""
    cluster.cli("app", "new", "hello")
    cluster.cli("app", "push", "hello", "--no-self-test")
    return cluster.home / "hello"


@pytest.fixture(scope="module")
def remote(cluster: Machine) -> nightshift.Client:
    key = cluster.json("key", "create", "python")
    return nightshift.connect(key["url"] + "/", key["key"] + "\n")


def test_runs_a_directory_with_its_template_and_verifies_results(app: Path, tmp_path: Path) -> None:
    words = write(tmp_path / "wörter.txt", "to be\nor not\nto be\n")
    with nightshift.connect() as client:
        job = client.run(app, input=words, params={"partitioner": {"count": 2}})
        assert list(job.events())[-1]["chunks"]["done"] == 2
        assert "chunk 1: 1 lines, 2 words" in "".join(line["text"] for line in job.logs())
    [saved] = client.job(job.id).download(tmp_path / "out")
    assert json.loads(saved.read_text())["counts"] == {"to": 2, "be": 2, "or": 1, "not": 1}

    [result] = job.results()
    with pytest.raises(NightshiftError, match="NS_E_BLOB_CORRUPT"):
        dataclasses.replace(result, size=1).save(saved)
    assert [path.read_bytes() for path in saved.parent.iterdir()] == [result.read()]
    saved.unlink()
    saved.symlink_to(words)
    with pytest.raises(NightshiftError, match="NS_E_PATH_UNSAFE"):
        job.download(tmp_path / "out")


def test_removes_what_a_killed_save_has_left(app: Path, tmp_path: Path) -> None:
    [result] = nightshift.connect().run(app, input=b"a\n").results()
    killed = """import os, sys, nightshift
def chunks(self):
    yield b"half"
    os.kill(os.getpid(), 9)
nightshift.ResultFile._chunks = chunks
nightshift.ResultFile("a", 8, "", None).save(sys.argv[1])"""
    out = tmp_path / "out"
    subprocess.run([sys.executable, "-c", killed, out / "a"], check=False)
    assert len(list(out.iterdir())) == 1
    saved = result.save(out / "b")
    assert list(out.iterdir()) == [saved]


def test_steers_a_job_and_reuses_its_results(app: Path, remote: nightshift.Client) -> None:
    too_large = {"memoryMiB": 4_000_000, "seed": 1}
    job = remote.run(app, input=b"a\nb\n", params={"partitioner": {"count": 1}}, config=too_large)
    next(status for status in job.events() if status["state"] == "STALLED")
    assert job.pause()["isPaused"]
    assert job.update(task_timeout=100)["settings"]["taskTimeout"] == 100
    with pytest.raises(TypeError):
        job.update(colour="blue")
    assert job.partial_results().missing == [0, 1]
    assert "isPaused" not in job.resume()
    job.abort()
    job.retry(memory_mib=512)
    job.wait()
    assert job.partial_results().files == job.results()

    again = remote.run(reuse=job, input=b"a\nc\n")
    assert again.wait()["reuse"] == {"job": job.id, "chunks": 1, "notReused": {"INPUT_CHANGED": 1}}
    assert json.loads(again.results()[0].text())["counts"] == {"a": 1, "c": 1}
    from_directory = remote.run(app, reuse=job, input=b"d\nb\n", params={"partitioner": {"count": 1}})
    assert from_directory.wait()["reuse"] == {"job": job.id, "chunks": 1, "notReused": {"INPUT_CHANGED": 1}}
    assert json.loads(from_directory.results()[0].text())["counts"] == {"b": 1, "d": 1}


def test_withholds_hidden_files_from_a_remote_coordinator(app: Path, remote: nightshift.Client, tmp_path: Path) -> None:
    for name, text in {"a.txt": "one\n", "sub/b c.txt": "two\n", "empty": "", ".env": "secret\n"}.items():
        write(tmp_path / name, text)
    (tmp_path / "again").symlink_to("sub")
    (tmp_path / "alias").symlink_to(".env")
    with pytest.raises(NightshiftError, match="NS_E_USAGE"):
        remote.run(app, input=tmp_path)
    job = remote.run(app, input=tmp_path, hidden=False)
    assert json.loads(job.results()[0].text())["counts"] == {"one": 1, "two": 2}
    (tmp_path / "outside").symlink_to(app)
    with pytest.raises(NightshiftError, match="NS_E_INPUT_UNREADABLE"):
        remote.run("hello", input=tmp_path)


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ({"app": "./missing"}, "NS_E_MANIFEST_MISSING"),
        ({"input": "missing.txt"}, "NS_E_INPUT_UNREADABLE"),
        ({"input": "job:j-0"}, "NS_E_JOB_UNKNOWN"),
        ({"after": "j-0"}, "NS_E_JOB_UNKNOWN"),
        ({"output": "results"}, "NS_E_USAGE"),
        ({"params": {"app": {"seeds": {1}}}}, "NS_E_USAGE"),
    ],
)
def test_rejects_a_bad_job(remote: nightshift.Client, options: dict[str, Any], code: str) -> None:
    with pytest.raises(NightshiftError, match=code):
        remote.run(**{"app": "hello", **options})


def test_chains_jobs(app: Path, remote: nightshift.Client) -> None:
    first = remote.run(app, input=b"a b\n")
    other = remote.run(app, input=b"c\n")
    second = remote.run(app, input=first, after=[other])
    assert second.status()["after"] == [other.id, first.id]
    assert json.loads(second.results()[0].text())["words"] == len(re.findall(r"\w+", first.results()[0].text()))


def test_rejects_a_wrong_key(cluster: Machine) -> None:
    client = nightshift.connect(cluster.json("key", "create", "other")["url"], "ns_wrong")
    with pytest.raises(NightshiftError, match="NS_E_UNAUTHORIZED"):
        client.run("hello", input=b"a")


def test_raises_the_error_of_a_failed_job(app: Path, remote: nightshift.Client) -> None:
    job = remote.run("hello", input=b"\x1f\x8b\x08 is not gzip", partitioner="lines")
    with pytest.raises(NightshiftError) as raised:
        job.results()
    assert (job.status()["state"], job.status()["error"]["code"]) == ("FAILED", raised.value.code)


def test_waits_across_a_restart_of_the_coordinator(cluster: Machine, app: Path) -> None:
    client = nightshift.connect()
    cluster.kill("worker")
    with ThreadPoolExecutor() as threads:
        try:
            job, aborted = (client.run("hello", input=b"a b\n", partitioner="lines", assembler="sum") for _ in range(2))
            results = threads.submit(job.results)
            with pytest.raises(TimeoutError):
                aborted.wait(0.1)
            aborted.abort()
            with pytest.raises(NightshiftError, match="NS_E_ABORTED"):
                aborted.wait()
            open_job = client.open("hello", name="restarted")
            cluster.kill("coordinator")
            updated = threads.submit(open_job.update, budget="7")
        finally:
            cluster.cli("up", "--name", "laptop")
    assert json.loads(results.result()[0].read())["words"] == 2
    assert updated.result()["budget"] == "7"
    open_job.abort()


def test_feeds_an_open_job_and_continues_from_its_cursor(app: Path, remote: nightshift.Client) -> None:
    with pytest.raises(KeyboardInterrupt), remote.open(app, name="words") as job:
        assert job.wanted() > 0
        with pytest.raises(TimeoutError):
            job.next(timeout=0)
        assert job.add("to be", key="first")
        assert not job.add(b"to be", key="first")
        with pytest.raises(NightshiftError, match="NS_E_CHUNK_CONFLICT"):
            job.add("or not", key="first")
        assert (first := job.next()) and first.key == "first"
        job.add("word " * 20_000, key="large", check=True)
        assert (second := job.next()) and second.key == "large"
        raise KeyboardInterrupt

    with remote.open(app, name="words") as again:
        outcome = again.next()
        assert outcome is not None
        assert (again.id, outcome.key, outcome.checked, outcome.revoked) == (job.id, "large", True, False)
        assert json.loads(outcome.file(outcome.files[0].name).text())["counts"] == {"word": 20_000}
        with pytest.raises(NightshiftError, match="NS_E_RESULT_WRONG"):
            dataclasses.replace(outcome, kind="revoked", files=[]).file("counts.json")
        write(app / "app/extra.txt", "another build")
        assert len(again.update(app=app)["earlierApps"]) == 1
        (app / "app/extra.txt").unlink()
    assert again.next() is None
    assert [outcome.key for outcome in remote.job(job.id).as_completed()] == ["first", "large"]
    assert again.finish()["state"] == "COMPLETED"


@pytest.mark.parametrize("is_directory", [False, True])
def test_refuses_a_misspelt_setting_before_it_uploads(app: Path, is_directory: bool) -> None:
    data = f"private {is_directory}".encode()
    with nightshift.connect() as client:
        with pytest.raises(NightshiftError) as refused:
            client.run(app if is_directory else "hello", input=data, config={"turst": "private"})
        assert refused.value.code == "NS_E_CONFIG"
        with pytest.raises(NightshiftError) as missing:
            client.request("GET", f"/v1/computing/content/{hashlib.sha256(data).hexdigest()}")
        assert missing.value.code == "NS_E_BLOB_MISSING"
