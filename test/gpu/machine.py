"""A home directory with a running cluster, and the ways to give it work."""

import contextlib
import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = Path(__file__).parent / "programs"
NIGHTSHIFT = ("node", str(ROOT / "dist/cli/main.js"))
TIMEOUT_S = 400


class Skipped(Exception):
    """The machine lacks something optional."""


class Machine:
    def __init__(self, home: Path, is_cpu: bool, pictures: int) -> None:
        self.home = home
        self.is_cpu = is_cpu
        self.pictures = pictures
        self.device = "cpu" if is_cpu else "cuda"
        self.cores = len(os.sched_getaffinity(0))
        self.project = home / "project"
        shutil.copytree(PROGRAMS, self.project)
        for name in [name for name in os.environ if name.startswith("XDG_")]:
            del os.environ[name]
        os.environ.update(HOME=str(home), USER="tester", LOGNAME="tester", DOCKER_HOST="none", NO_COLOR="1")
        if is_cpu:
            use_stand_in(home / "stand-in")
        self.card = self.run("nvidia-smi", "--query-gpu=name,driver_version", "--format=csv,noheader").splitlines()[0]

    def run(self, *command: object, stdin: str = "") -> str:
        words = [str(word) for word in command]
        ended = subprocess.run(words, cwd=self.project, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_S)
        if ended.returncode != 0:
            raise RuntimeError(
                f"{words[-6:]} exited with {ended.returncode}: {ended.stdout[-500:]}{ended.stderr[-1800:]}"
            )
        return ended.stdout

    def nightshift(self, *args: object, stdin: str = "") -> str:
        return self.run(*NIGHTSHIFT, *args, stdin=stdin)

    def listed(self, kind: str) -> list[dict[str, Any]]:
        return json.loads(self.nightshift(kind, "list", "--output", "json"))[f"{kind}s"]

    @contextlib.contextmanager
    def started(self, *args: object) -> Iterator[subprocess.Popen[bytes]]:
        """Runs a command of Nightshift in the background."""
        words = [*NIGHTSHIFT, *map(str, args)]
        with (
            (self.home / "background.log").open("w") as log,
            subprocess.Popen(words, cwd=self.project, stdout=log, stderr=log) as process,
        ):
            try:
                yield process
            finally:
                process.terminate()

    @contextlib.contextmanager
    def up(self) -> Iterator[None]:
        try:
            self.nightshift("up")
            yield
        finally:
            self.nightshift("down")

    def app(self, script: str, needs: dict[str, Any], image: str | None = None, warm: bool = False) -> Path:
        """Makes an app of one of the programs."""
        directory = self.home / "apps" / Path(script).stem
        shutil.copytree(PROGRAMS, directory / "app", dirs_exist_ok=True)
        config = {"container": image} if image else {"python_modules": ["torch"]}
        manifest = {
            "name": directory.name,
            "version": "1.0",
            "entrypoint": script,
            "platform": "docker" if image else "host",
            "platform_config": {**config, "warm": warm},
            "device_requirements": needs,
            "determinism": "none",
        }
        (directory / "manifest.json").write_text(json.dumps(manifest))
        return directory

    def job(self, app: Path, *options: object) -> list[object]:
        """The arguments that run an app, whose results go to `out`."""
        shutil.rmtree(self.project / "out", ignore_errors=True)
        source = () if "--input" in options else ("--input", "cuda_driver.py")
        fixed = ("--out", "out", "--retries", 0, "--param", f"app.device={self.device}")
        return ["job", "run", "--app", app, *source, *fixed, *options]

    def result_of(self, app: Path, *options: object) -> str:
        self.nightshift(*self.job(app, *options))
        return "".join(path.read_text() for path in sorted((self.project / "out").rglob("result*.txt")))

    def used_gpu_mib(self) -> int:
        if self.is_cpu:
            return 0
        return sum(map(int, self.run("nvidia-smi", "--query-gpu=memory.used", "--format=csv,noheader,nounits").split()))

    def newest_python(self) -> tuple[str, ...]:
        """The command for a Python that the executor supports. It needs no PyTorch."""
        python = shutil.which("python3.15")
        if python is None:
            raise Skipped("the executor needs python3.15 with cloudpickle and urllib3")
        return "env", f"PYTHONPATH={ROOT / 'python/src'}", python, "-B"


def seconds_until(condition: Callable[[], object], limit_s: float = 120) -> float:
    started = time.monotonic()
    while not condition():
        if time.monotonic() - started > limit_s:
            raise TimeoutError(f"still waiting after {limit_s} s")
        time.sleep(0.05)
    return time.monotonic() - started


def use_stand_in(root: Path) -> None:
    """The files of a machine with one card, as in test/support/gpus.ts."""
    files = {
        "bin/nvidia-smi": "#!/bin/sh\necho 'the CPU as a stand-in, 81920, 0, GPU-0, 00000000:3B:00.0, Disabled'",
        "sbin/ldconfig": f"#!/bin/sh\necho ' libcuda.so.1 (libc6,x86-64) => {root}/libcuda.so.1'",
        "libcuda.so.1": "",
        "proc/driver/nvidia/gpus/0000:3b:00.0/information": "Device Minor: 0",
    }
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
        (root / name).chmod(0o755)
    (root / "dev").mkdir()
    for name in "nvidia0", "nvidiactl", "nvidia-uvm":
        (root / "dev" / name).symlink_to("/dev/null")
    os.environ.update(NIGHTSHIFT_GPU_ROOT=str(root), PATH=f"{root}/bin:{os.environ['PATH']}")
