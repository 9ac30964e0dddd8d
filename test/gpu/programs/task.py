"""What a program knows of its task, whether it runs as an app or as a command."""

import json
import os
import sys
from pathlib import Path

IS_APP = "TASK_DIR" in os.environ
PARAMS = json.loads(os.environ.get("APP_PARAMS", "{}"))
DEVICE: str = PARAMS["device"] if IS_APP else sys.argv[1]


def chunk() -> Path:
    return Path(os.environ["TASK_DIR"], "data.bin")


def report(text: str) -> None:
    if IS_APP:
        Path(os.environ["TASK_RESULTS_DIR"], "result.txt").write_text(text)
    else:
        print(text)
