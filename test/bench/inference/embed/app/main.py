import os
from pathlib import Path

from models import load
from nightshift_warm import serve

embed = load(Path(os.environ["ASSETS_DIR"], "model"))
print("loaded", flush=True)


def handle_chunk():
    texts = Path(os.environ["TASK_DIR"], "data.bin").read_text().splitlines()
    Path(os.environ["TASK_RESULTS_DIR"], "vectors").write_text(embed(texts))


serve(handle_chunk)
