"""Trains on one shard of rated texts (rating, tab, text), starting from the previous round's model if any."""
import json
import os

import numpy as np
from sklearn.feature_extraction.text import HashingVectorizer
from sklearn.linear_model import SGDClassifier

FEATURES = 2**16
epochs = json.loads(os.environ["APP_PARAMS"]).get("epochs", 5)
with open(os.path.join(os.environ["TASK_DIR"], "data.bin"), encoding="utf-8") as chunk:
    rows = [line.rstrip("\n").split("\t", 1) for line in chunk]
features = HashingVectorizer(n_features=FEATURES, ngram_range=(1, 2), alternate_sign=False).transform(text for _, text in rows)
labels = np.array([float(rating) > 0 for rating, _ in rows])

last = dict(np.load("model.npz")) if os.path.exists("model.npz") else {"weights": np.zeros((1, FEATURES)), "bias": np.zeros(1)}
model = SGDClassifier(loss="log_loss", alpha=1e-5, average=True, max_iter=epochs, tol=None, random_state=1)
model.fit(features, labels, coef_init=last["weights"], intercept_init=last["bias"])
np.savez_compressed(os.path.join(os.environ["TASK_RESULTS_DIR"], "share.npz"), weights=model.coef_, bias=model.intercept_, rows=len(rows))
print(len(rows), "rows")
