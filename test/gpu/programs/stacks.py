"""Tries the parts of PyTorch that need more of a sandbox than a device."""

import os
import subprocess
import sys
import tempfile

import torch
import torch.distributed

from task import DEVICE, IS_APP, chunk, report


def product() -> None:
    matrix = torch.rand(512, 512)
    torch.testing.assert_close((matrix.to(DEVICE) @ matrix.to(DEVICE)).cpu(), matrix @ matrix, rtol=1e-3, atol=0)


def loader() -> None:
    """Each batch is larger than Docker's default for /dev/shm."""
    data = torch.ones(1, 3, 1024, 1024).expand(32, -1, -1, -1)
    batches = torch.utils.data.DataLoader(data, batch_size=8, num_workers=2, pin_memory=DEVICE == "cuda")
    assert sum(batch.to(DEVICE).mean().item() for batch in batches) == 4


def compiled() -> None:
    values = torch.rand(1000, device=DEVICE)
    torch.testing.assert_close(torch.compile(lambda x: x.sin() ** 2 + x.cos() ** 2)(values), torch.ones_like(values))


def nccl() -> None:
    """NCCL allows two ranks on one card only if it takes them for two hosts."""
    with tempfile.TemporaryDirectory() as directory:
        env = {**os.environ, "NCCL_SOCKET_IFNAME": "lo", "GLOO_SOCKET_IFNAME": "lo", "NCCL_DEBUG": "WARN"}
        ranks = [
            subprocess.Popen([sys.executable, __file__, DEVICE, directory], env={**env, "NCCL_HOSTID": rank})
            for rank in "01"
        ]
        try:
            assert [rank.wait(90) for rank in ranks] == [0, 0]
        finally:
            for rank in ranks:
                rank.kill()


def reduce(rank: int, directory: str) -> None:
    backend = "nccl" if DEVICE == "cuda" else "gloo"
    torch.distributed.init_process_group(backend, f"file://{directory}/store", rank=rank, world_size=2)
    values = torch.full((1000,), rank + 1.0, device=DEVICE)
    torch.distributed.all_reduce(values)
    assert values.mean().item() == 3
    torch.distributed.destroy_process_group()


if __name__ == "__main__":
    if "NCCL_HOSTID" in os.environ:
        reduce(int(os.environ["NCCL_HOSTID"]), sys.argv[2])
    else:
        names = chunk().read_text().split() if IS_APP else sys.argv[2:]
        for name in names:
            {"product": product, "loader": loader, "compile": compiled, "nccl": nccl}[name]()
        report("\n".join(f"{name} works" for name in names))
