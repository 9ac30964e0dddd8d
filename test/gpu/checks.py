"""Each check raises if it fails, and otherwise says what it has seen."""

import contextlib
import hashlib
import json
import os
import re
import subprocess
import sys
import sysconfig
import tarfile
from pathlib import Path

from machine import Machine, seconds_until

RETURN_LIMIT_S = 5
STACKS = ("product", "loader", "compile", "nccl")


def doctor(machine: Machine) -> str:
    [worker] = machine.listed("node")
    assert worker["gpus"], machine.nightshift("doctor")
    return f"the worker offers {', '.join(worker['gpus'])}"


def commands(machine: Machine) -> str:
    output = machine.nightshift("map", "-k", "--gpus", 1, "python3", "stacks.py", machine.device, ":::", *STACKS)
    assert re.findall(r"^(\w+) works$", output, re.MULTILINE) == list(STACKS), output
    return ", ".join(STACKS)


def host(machine: Machine) -> str:
    app = machine.app("stacks.py", {"gpu": 1, "min_cpu": min(4, machine.cores), "min_memory": 8})
    (machine.project / "stacks.txt").write_text("\n".join(STACKS))
    output = machine.result_of(app, "--input", "stacks.txt")
    assert output.splitlines() == [f"{name} works" for name in STACKS], output
    return ", ".join(STACKS)


def container(machine: Machine) -> str:
    image = machine.home / "python.tar"
    pack_python_image(image)
    machine.nightshift("image", "import", image, "--name", "localhost/python:1")
    output = machine.result_of(machine.app("cuda_driver.py", {"gpu": 1, "min_memory": 2}, "localhost/python:1"))
    assert output == "42 on device 0, with 1024 MiB of shared memory", output
    return output


def shares(machine: Machine) -> str:
    """Each command holds memory on the card until all four do."""
    script = "python3 cuda_driver.py " + machine.device + " meet {} 4"
    output = machine.nightshift("map", "--gpus", 0.25, "-j4", "--in-place", script, ":::", *"abcd")
    assert output.count("42 on device 0") == 4, output
    return "four commands at once on one card"


def executor(machine: Machine) -> str:
    output = machine.run(*machine.newest_python(), "executor_calls.py", machine.device)
    assert output == "42 on device 0\n" * 4, output
    return "calls with a share keep their device"


def memory(machine: Machine) -> str:
    output = machine.result_of(machine.app("large_model.py", {"gpu": 1, "min_memory": 1}))
    assert output == "loaded", output
    return "an app that loads 3 GiB starts with a min_memory of 1"


def pause(machine: Machine) -> str:
    app = machine.app("hold.py", {"gpu": 0.5, "min_memory": 4}, warm=True)
    cases = {
        "a command": ["map", "--gpus", 1, "python3", "hold.py", ":::", machine.device],
        "a busy app": machine.job(app, "--param", "app.seconds=300"),
        "an idle warm app": machine.job(app, "--param", "app.seconds=0"),
    }
    times = {name: seconds_to_return(machine, args, "idle" in name) for name, args in cases.items()}
    assert max(times.values()) < RETURN_LIMIT_S, times
    return "the card is free after " + ", ".join(f"{seconds:.1f} s for {name}" for name, seconds in times.items())


def seconds_to_return(machine: Machine, args: list[object], ends: bool) -> float:
    """From the start of `node pause` until the process is gone and the driver has its memory back."""
    before = machine.used_gpu_mib()
    with machine.started(*args) as job:
        if ends:
            job.wait(120)
        seconds_until(is_holding)
        assert machine.is_cpu or machine.used_gpu_mib() > before + 2000
        try:
            with machine.started("node", "pause"):
                return seconds_until(lambda: not is_holding() and machine.used_gpu_mib() < before + 100, 30)
        finally:
            for listed in machine.listed("job"):
                if "endedAt" not in listed:
                    machine.nightshift("job", "abort", listed["id"])
            machine.nightshift("node", "resume")


def is_holding() -> bool:
    for name in Path("/proc").glob("[0-9]*/comm"):
        with contextlib.suppress(OSError):
            if name.read_text() == "holds-gpu\n":
                return True
    return False


def pack_python_image(archive: Path) -> None:
    """An image of this machine's Python, as from `docker save`. It has no driver, which must come from the worker."""
    python, library = Path(sys.executable).resolve(), Path(sysconfig.get_path("stdlib"))
    modules = [path for path in library.rglob("*") if path.suffix in (".py", ".so") and is_needed(path, library)]
    programs = [python, Path("/bin/sh"), *(path for path in modules if path.suffix == ".so")]
    linked = subprocess.run(["ldd", *programs], capture_output=True, text=True).stdout
    libraries = {Path(path) for path in re.findall(r"(/\S+) \(0x", linked)}
    libc = next(path for path in libraries if path.name == "libc.so.6")
    libraries |= {libc.with_name(name) for name in ("libdl.so.2", "libpthread.so.0", "librt.so.1")}
    layer = archive.with_name("layer.tar")
    with tarfile.open(layer, "w", dereference=True) as tar:
        for path in {os.path.normpath(path) for path in (*programs, *modules, *libraries)}:
            tar.add(path)
        if python.name != "python3":
            tar.add(python, str(python.with_name("python3")))
    config = {
        "os": "linux",
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine],
        "config": {"Env": [f"PATH={python.parent}:/bin"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.read_bytes()).hexdigest()}"]},
    }
    documents = {"config.json": config, "manifest.json": [{"Config": "config.json", "Layers": [layer.name]}]}
    with tarfile.open(archive, "w") as tar:
        tar.add(layer, layer.name)
        for name, document in documents.items():
            archive.with_name(name).write_text(json.dumps(document))
            tar.add(archive.with_name(name), name)


def is_needed(path: Path, library: Path) -> bool:
    top = path.relative_to(library).parts[0]
    return path.is_file() and top not in ("site-packages", "dist-packages", "test") and not top.startswith("config")


ALL = (doctor, commands, host, container, shares, executor, memory, pause)
