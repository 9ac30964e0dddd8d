import os
from pathlib import Path

from embedding import embed
from nightshift_warm import serve


def handle_chunk() -> None:
    lines = Path(os.environ["TASK_DIR"], "data.bin").read_text().splitlines()
    Path(os.environ["TASK_RESULTS_DIR"], "vectors").write_text("".join(map(embed, lines)))


serve(handle_chunk)
