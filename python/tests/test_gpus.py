"""Calls on a machine with two stand-in GPUs, as in test/support/gpus.ts."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from support import Machine, until, write

from nightshift import Executor


@pytest.fixture
def data_dir(cluster: Machine, tmp_path: Path) -> Iterator[Path]:
    root = tmp_path / "gpus"
    rows = [f"NVIDIA T4, 15360, 550.54, GPU-{index}, 00000000:0{index}:00.0, Disabled" for index in (0, 1)]
    write(root / "bin/nvidia-smi", "#!/bin/sh\necho '" + "\n".join(rows) + "'").chmod(0o755)
    for index in (0, 1):
        write(root / f"proc/driver/nvidia/gpus/0000:0{index}:00.0/information", f"Device Minor: {index}")
    (root / "dev").mkdir()
    for name in ("nvidia0", "nvidia1", "nvidiactl", "nvidia-uvm"):
        (root / "dev" / name).symlink_to("/dev/null")
    variables = [f"NIGHTSHIFT_GPU_ROOT={root}", f"PATH={root}/bin:{os.environ['PATH']}"]
    machine = Machine(cluster.home.with_name("with-gpus"), ["env", *variables])
    machine.home.mkdir()
    machine.cli("up")
    yield machine.home / ".local/share/nightshift/coordinator"
    machine.cli("down")


def test_calls_share_a_gpu_that_the_caller_cannot_replace(
    data_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def meet(name: str) -> str:
        (tmp_path / f"{name}.here").touch()
        until(lambda: len(list(tmp_path.glob("*.here"))) == 2)
        return os.environ["CUDA_VISIBLE_DEVICES"]

    with Executor(2, gpus=0.5, data_dir=data_dir) as pool:
        monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "1")
        assert list(pool.map(meet, "ab")) == ["0", "0"]


@pytest.mark.parametrize("gpus", [-1, 0.001, 1.5, 17, float("nan")])
def test_other_numbers_of_gpus_are_refused(gpus: float) -> None:
    with pytest.raises(ValueError, match="gpus"):
        Executor(gpus=gpus)
