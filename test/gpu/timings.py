"""Each timing is one run, with the nodes of Nightshift or Ray already up. It includes loading the model."""

import importlib.util
import io
import json
import os
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
from PIL import Image

from machine import ROOT, Machine, Skipped

PICTURES_PER_CHUNK = 128
COMMANDS = 10_000

RATES: dict[str, float] = {}
"""Items a second, by the name of what has run."""

GOALS = (
    ("a warm app with shares", ("the plain script", "Ray's actors"), 1),
    ("map with shares", ("the plain script", "Ray's actors"), 1),
    ("a warm app with shares", ("a warm app with a whole card",), 5),
    ("map", ("HyperQueue",), 2),
    ("the executor", ("Ray's tasks",), 2),
)
"""A rate, those of which it is compared with the highest, and the ratio that it should reach on 16 cores."""


def plain(machine: Machine) -> str:
    command = ["python3", "classify.py", machine.device, "loader", pictures_of(machine)]
    return time_pictures(machine, "the plain script", lambda: machine.run(*command))


def ray(machine: Machine) -> str:
    prepare_ray(machine)
    command = ["python3", "classify.py", machine.device, "ray", pictures_of(machine), chunk_size(machine)]
    return time_pictures(machine, "Ray's actors", lambda: machine.run(*command))


def map_shares(machine: Machine) -> str:
    """One command on each core reads its part of the files."""
    command = ["python3", "classify.py", machine.device, "part", pictures_of(machine), "{}", machine.cores]
    args = ["map", "--gpus", share_of(machine), *command, ":::", *range(machine.cores)]
    return time_pictures(machine, "map with shares", lambda: machine.nightshift(*args))


def app_shares(machine: Machine) -> str:
    return time_app(machine, "a warm app with shares", share_of(machine))


def app_whole(machine: Machine) -> str:
    return time_app(machine, "a warm app with a whole card", 1)


def tiny_commands(machine: Machine) -> str:
    count = COMMANDS // 20 if machine.is_cpu else COMMANDS
    lines = "".join(f"{number}\n" for number in range(count))
    rates = []
    for args in ["map"], ["map", "--in-place"]:
        started = time.monotonic()
        machine.nightshift(*args, "true", stdin=lines)
        rates.append(record(" ".join(args), count / (time.monotonic() - started)))
    if importlib.util.find_spec("hyperqueue") is not None:
        seconds = machine.run("python3", ROOT / "test/bench/hyperqueue-map.py", "true", stdin=lines).split()[-1]
        rates.append(record("HyperQueue", count / float(seconds)))
    return ", ".join(rates)


def python_calls(machine: Machine) -> str:
    def calls(name: str, system: str, *python: str) -> str:
        output = machine.run(*python, ROOT / "test/bench/python-calls.py", "calls", system, machine.cores)
        return record(name, json.loads(output.splitlines()[-1])["perSecond"])

    rates = [calls("the executor", "nightshift", *machine.newest_python())]
    if importlib.util.find_spec("ray") is not None:
        prepare_ray(machine)
        rates.append(calls("Ray's tasks", "ray", "python3"))
    return ", ".join(rates)


def goals() -> Iterator[str]:
    """The ratios of what has run. A missed goal fails nothing."""
    for name, rivals, goal in GOALS:
        best = max((rival for rival in rivals if rival in RATES), key=RATES.__getitem__, default=None)
        if name in RATES and best is not None:
            yield f"{name} / {best}: {RATES[name] / RATES[best]:.2f}; the goal is {goal}"


def record(name: str, rate: float) -> str:
    RATES[name] = rate
    return f"{rate:.1f} a second for {name}"


def prepare_ray(machine: Machine) -> None:
    """See test/bench/offline-ray.ts."""
    if importlib.util.find_spec("ray") is None:
        raise Skipped("Ray is not installed")
    (machine.home / "ray_bootstrap_config.yaml").write_text("{}\n")
    os.environ["RAY_USAGE_STATS_ENABLED"] = "0"


def share_of(machine: Machine) -> float:
    return max(0.01, 1 / machine.cores)


def chunk_size(machine: Machine) -> int:
    return min(PICTURES_PER_CHUNK, machine.pictures // 8)


def time_app(machine: Machine, name: str, gpu: float) -> str:
    app = machine.app("classify.py", {"gpu": gpu, "min_cpu": 1, "min_memory": 3}, warm=True)
    split = ["--partitioner", "files", "--param", f"partitioner.n={chunk_size(machine)}"]
    directory = pictures_of(machine)
    return time_pictures(machine, name, lambda: machine.result_of(app, "--input", directory, *split))


def time_pictures(machine: Machine, name: str, classify: Callable[[], str]) -> str:
    started = time.monotonic()
    output = classify()
    own_time = re.search(r"^seconds (.+)$", output, re.MULTILINE)
    seconds = float(own_time[1]) if own_time else time.monotonic() - started
    labels = len(re.findall(r"^label \d+$", output, re.MULTILINE))
    assert labels == machine.pictures, f"{labels} labels for {machine.pictures} pictures"
    return f"{record(name, machine.pictures / seconds)}: {machine.pictures} pictures in {seconds:.1f} s"


def pictures_of(machine: Machine) -> Path:
    """JPEGs of 640 by 480 pixels and about 100 KB, near ImageNet's mean. They are 256 pictures under many names."""
    directory = machine.project / "pictures"
    if directory.exists():
        return directory
    directory.mkdir()
    random = np.random.default_rng(0)
    contents = []
    for _ in range(min(256, machine.pictures)):
        content = io.BytesIO()
        coarse = Image.fromarray(random.integers(0, 256, (96, 128, 3), dtype=np.uint8))
        coarse.resize((640, 480), Image.BICUBIC).save(content, "JPEG", quality=78)
        contents.append(content.getvalue())
    for number in range(machine.pictures):
        # bytes after the end of a JPEG are ignored, and keep equal files from being stored once
        (directory / f"{number:06}.jpg").write_bytes(contents[number % len(contents)] + str(number).encode())
    return directory


ALL = (plain, ray, map_shares, app_shares, app_whole, tiny_commands, python_calls)
