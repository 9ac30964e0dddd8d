"""Sleeps in steps of one second. Each step adds one byte to a file that outlives the task."""
import json
import os
import time
import uuid
from pathlib import Path

steps: int = json.loads(os.environ["APP_PARAMS"])["steps"]
tally = Path(os.environ["USER_CACHE_DIR"], f"{uuid.uuid4()}.steps")
directory = os.environ.get("CHECKPOINT_DIR")
saved = Path(directory, "step") if directory else None

first = int(saved.read_text()) if saved and saved.exists() else 0
for step in range(first, steps):
    time.sleep(1)
    with tally.open("ab") as file:
        file.write(b".")
    if saved:
        saved.with_suffix(".new").write_text(str(step + 1))
        saved.with_suffix(".new").replace(saved)
Path(os.environ["TASK_RESULTS_DIR"], "done").write_text("done\n")
