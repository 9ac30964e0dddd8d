"""The program of scripts/test-gpu. It runs on the Python that has PyTorch, which may be as old as 3.12."""

import argparse
import os
import sys
import tempfile
import time
import traceback
from pathlib import Path

import checks
import timings
from machine import Machine, Skipped

PARTS = {part.__name__: part for part in (*checks.ALL, *timings.ALL)}


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/test-gpu")
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"default: all of {', '.join(PARTS)}")
    parser.add_argument("--cpu", action="store_true", help="use stand-in devices, and compute on the CPU")
    parser.add_argument("--pictures", type=int, help="how many to classify; default 32768, or 64 with --cpu")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"there is no part {', '.join(sorted(unknown))}")
    failed = []
    with tempfile.TemporaryDirectory(prefix="nightshift-gpu-", ignore_cleanup_errors=True) as directory:
        machine = Machine(Path(directory), options.cpu, options.pictures or (64 if options.cpu else 32768))
        print(f"{machine.card}, {machine.cores} cores, uid {os.getuid()}")
        with machine.up():
            for name in options.parts or PARTS:
                started = time.monotonic()
                try:
                    print(f"ok       {name}: {PARTS[name](machine)} ({time.monotonic() - started:.0f} s)")
                except Skipped as why:
                    print(f"skipped  {name}: {why}")
                except Exception:
                    failed.append(name)
                    print(f"FAILED   {name}: {traceback.format_exc(limit=-1)[-2500:]}")
    for line in timings.goals():
        print(line)
    print(f"failed: {', '.join(failed)}" if failed else "passed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
