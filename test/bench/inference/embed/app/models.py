"""Two sentence encoders, each on one thread. The app and its peers share this file."""

import json
import os

os.environ.update(OPENBLAS_NUM_THREADS="1", TOKENIZERS_PARALLELISM="false")

import numpy as np
from tokenizers import Tokenizer


def load(folder):
    """Returns a function from texts to lines of JSON."""
    tokenizer = Tokenizer.from_file(str(folder / "tokenizer.json"))
    tokenizer.no_padding()
    encode = minilm(folder) if (folder / "onnx").exists() else t5(folder)

    def line(text):
        states = encode(np.array(tokenizer.encode(text).ids, np.int64))
        return json.dumps(states.mean(axis=0).tolist()) + "\n"

    return lambda texts: "".join(map(line, texts))


def minilm(folder):
    import onnxruntime

    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    model = onnxruntime.InferenceSession(folder / "onnx/model.onnx", options, providers=["CPUExecutionProvider"])

    def encode(tokens):
        ids = tokens[None]
        inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
        return model.run(None, inputs)[0][0]

    return encode


def t5(folder):
    """The encoder of flan-t5-base, with 12 layers of 12 heads."""
    from safetensors.numpy import load_file

    weights = load_file(folder / "model.safetensors")

    def norm(states, name):
        return states / np.sqrt(np.mean(states**2, axis=-1, keepdims=True) + 1e-6) * weights[f"{name}.weight"]

    def linear(states, name):
        return states @ weights[f"{name}.weight"].T

    def attend(states, name, bias):
        q, k, v = (linear(states, f"{name}.{part}").reshape(-1, 12, 64).swapaxes(0, 1) for part in "qkv")
        scores = q @ k.swapaxes(1, 2) + bias
        shares = np.exp(scores - scores.max(axis=-1, keepdims=True))
        mixed = shares / shares.sum(axis=-1, keepdims=True) @ v
        return linear(mixed.swapaxes(0, 1).reshape(states.shape), f"{name}.o")

    def feed_forward(states, name):
        gate = linear(states, f"{name}.wi_0")
        gelu = 0.5 * gate * (1 + np.tanh(0.7978845608 * (gate + 0.044715 * gate * gate * gate)))
        return linear(gelu * linear(states, f"{name}.wi_1"), f"{name}.wo")

    def encode(tokens):
        biases = weights["encoder.block.0.layer.0.SelfAttention.relative_attention_bias.weight"]
        bias = biases[distance_buckets(len(tokens))].transpose(2, 0, 1)
        states = weights["shared.weight"][tokens]
        for block in range(12):
            first, second = (f"encoder.block.{block}.layer.{layer}" for layer in range(2))
            states = states + attend(norm(states, f"{first}.layer_norm"), f"{first}.SelfAttention", bias)
            states = states + feed_forward(norm(states, f"{second}.layer_norm"), f"{second}.DenseReluDense")
        return norm(states, "encoder.final_layer_norm")

    return encode


def distance_buckets(length):
    """16 buckets in each direction: 8 exact ones, then logarithmic ones up to a distance of 128."""
    offsets = np.arange(length)[None] - np.arange(length)[:, None]
    distances = np.abs(offsets)
    far = 8 + (2 * np.log2(np.maximum(distances, 8) / 8)).astype(int)
    return 16 * (offsets > 0) + np.where(distances < 8, distances, np.minimum(far, 15))
