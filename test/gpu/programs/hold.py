"""Keeps memory on the card, under a name that can be seen from outside its sandbox."""

import time
from pathlib import Path

import torch

from task import DEVICE, IS_APP, PARAMS, report

memory = torch.ones(2 << 30 if DEVICE == "cuda" else 1, dtype=torch.uint8, device=DEVICE)
Path("/proc/self/comm").write_text("holds-gpu")


def handle_chunk() -> None:
    time.sleep(PARAMS.get("seconds", 300))
    report("held")


if IS_APP:
    from nightshift_warm import serve

    serve(handle_chunk)
else:
    handle_chunk()
