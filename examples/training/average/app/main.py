"""Averages the models of all shards, and predicts ratings for test.txt if it exists."""
import os
import pathlib

import numpy as np
from sklearn.feature_extraction.text import HashingVectorizer

shares = [np.load(path) for path in sorted(pathlib.Path(os.environ["TASK_RESULTS_DIR"]).glob("*.npz"))]
rows = [int(share["rows"]) for share in shares]
model = {name: np.average([share[name] for share in shares], axis=0, weights=rows) for name in ("weights", "bias")}
output = pathlib.Path(os.environ["OUTPUT_DIR"])
np.savez_compressed(output / "model.npz", **model)

test = pathlib.Path("test.txt")
if test.exists():
    texts = test.read_text(encoding="utf-8").splitlines()
    features = HashingVectorizer(n_features=model["weights"].shape[1], ngram_range=(1, 2), alternate_sign=False).transform(texts)
    scores = features @ model["weights"].ravel() + model["bias"][0]
    (output / "ratings.txt").write_text("".join(f"{score:.3f}\n" for score in scores))
print(len(shares), "shares,", sum(rows), "rows")
