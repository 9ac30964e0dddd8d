"""Embeds each line of a chunk in 384 dimensions. Writes JSON Lines with the text and its vector."""
import json
import os

import numpy as np
import onnxruntime
from tokenizers import Tokenizer

from nightshift_warm import serve

MODEL = "/models/Xenova/all-MiniLM-L6-v2"
BATCH = 32

tokenizer = Tokenizer.from_file(f"{MODEL}/tokenizer.json")
tokenizer.enable_truncation(256)
tokenizer.enable_padding()
options = onnxruntime.SessionOptions()
options.intra_op_num_threads = 1
model = onnxruntime.InferenceSession(f"{MODEL}/onnx/model.onnx", options, providers=["CPUExecutionProvider"])


def vectors_of(texts):
    """Mean-pools the tokens of each text and normalizes to unit length."""
    tokens = tokenizer.encode_batch(texts)
    mask = np.array([text.attention_mask for text in tokens])
    ids = np.array([text.ids for text in tokens])
    inputs = {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)}
    states = model.run(None, {wanted.name: inputs[wanted.name] for wanted in model.get_inputs()})[0]
    sums = (states * mask[:, :, None]).sum(axis=1)
    return sums / np.linalg.norm(sums, axis=1, keepdims=True)


def handle_chunk() -> None:
    with open(os.path.join(os.environ["TASK_DIR"], "data.bin"), encoding="utf-8") as chunk:
        texts = chunk.read().splitlines()
    with open(os.path.join(os.environ["TASK_RESULTS_DIR"], "vectors.jsonl"), "w", encoding="utf-8") as file:
        for start in range(0, len(texts), BATCH):
            batch = texts[start : start + BATCH]
            for text, vector in zip(batch, vectors_of(batch)):
                file.write(json.dumps({"text": text, "vector": [round(float(number), 4) for number in vector]}, ensure_ascii=False) + "\n")
    print(len(texts), "texts")


serve(handle_chunk)
