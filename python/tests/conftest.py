"""Run these tests with scripts/test-python, which gives them a home directory of their own."""

import os
from collections.abc import Iterator
from pathlib import Path

import cloudpickle
import pytest
from progress import Progress
from support import Machine

import nightshift

if not os.environ.get("NIGHTSHIFT_TEST_SLOW") and not os.environ.get("NIGHTSHIFT_TEST_FULL"):
    collect_ignore_glob = ["test_*_suite.py"]


def pytest_configure(config: pytest.Config) -> None:
    if file := os.environ.get("NIGHTSHIFT_TEST_PROGRESS"):
        config.pluginmanager.register(Progress(Path(file)))


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if os.environ.get("NIGHTSHIFT_TEST_FULL"):
        return
    tiers = ["full"] if os.environ.get("NIGHTSHIFT_TEST_SLOW") else ["slow", "full"]
    deselected = [item for item in items if any(map(item.get_closest_marker, tiers))]
    config.hook.pytest_deselected(items=deselected)
    items[:] = [item for item in items if item not in deselected]


@pytest.fixture(scope="session")
def cluster() -> Iterator[Machine]:
    assert Path.home().parent.name.startswith("nightshift-test-"), "use scripts/test-python: these tests kill nodes"
    laptop = Machine(Path.home())
    laptop.cli("up", "--name", "laptop")
    yield laptop
    laptop.cli("down")


@pytest.fixture(scope="module")
def desktop(cluster: Machine) -> Iterator[Machine]:
    """Sees neither the laptop's home directory, where nightshift is installed, nor cloudpickle."""
    hidden = ["--tmpfs", str(cluster.home), "--tmpfs", os.path.realpath(cloudpickle.__path__[0])]
    sandbox = "bwrap --dev-bind / / --perms 1777 --tmpfs /tmp --unshare-uts --hostname desktop"
    machine = Machine(cluster.home.with_name("desktop"), sandbox.split() + hidden)
    if machine.home.exists():
        machine.cli("up")
    else:
        machine.home.mkdir()
        machine.cli("join", cluster.json("join", "--new")["code"], "--name", "desktop")
    yield machine
    machine.cli("down")


@pytest.fixture(scope="module")
def pool(cluster: Machine) -> Iterator[nightshift.Executor]:
    executor = nightshift.Executor(2)
    yield executor
    executor.kill_workers()
