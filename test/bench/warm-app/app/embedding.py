"""Loads all-MiniLM-L6-v2 on import. Shared by the app and the process pool."""
import json
from pathlib import Path

import numpy as np
import onnxruntime
from tokenizers import Tokenizer

HERE = Path(__file__).parent
tokenizer = Tokenizer.from_file(str(HERE / "tokenizer.json"))
options = onnxruntime.SessionOptions()
options.intra_op_num_threads = 1
model = onnxruntime.InferenceSession(HERE / "model.onnx", options, providers=["CPUExecutionProvider"])


def embed(text: str) -> str:
    """The text's vector as a line of JSON. The model's tokenizer pads every text to 128 tokens."""
    tokens = tokenizer.encode(text)
    ids, mask = np.array([tokens.ids], np.int64), np.array([tokens.attention_mask], np.int64)
    states = model.run(None, {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)})[0]
    return json.dumps(states[mask == 1].mean(axis=0).tolist()) + "\n"
