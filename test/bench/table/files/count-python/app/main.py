import os
from pathlib import Path

lines = Path(os.environ["TASK_DIR"], "data.bin").read_bytes().count(b"\n")
Path(os.environ["TASK_RESULTS_DIR"], "lines").write_text(f"{lines}\n")
