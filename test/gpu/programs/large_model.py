"""Loads weights that are larger than the app's min_memory, as ByteNite's GPU app does."""

import time

import torch

from task import DEVICE, report

weights = torch.ones(3 << 30, dtype=torch.uint8)
# Without cgroups, memory is sampled.
time.sleep(2)
assert weights.to(DEVICE)[-1].item() == 1
report("loaded")
