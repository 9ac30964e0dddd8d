"""Converts Hugging Face's Whisper to the faster-whisper format. Runs at image build time."""
import glob
import json
import os
import shutil

import numpy as np
from ctranslate2.specs import whisper_spec
from safetensors.numpy import load_file

[source] = glob.glob("models/openai/*")
weights = {}
for path in glob.glob(f"{source}/*.safetensors"):
    weights.update(load_file(path))


def read(name):
    with open(f"{source}/{name}", encoding="utf-8") as file:
        return json.load(file)


def fill(target, *names):
    """Weights of one layer, or of several fused layers."""
    parts = [weights[f"model.{name}.weight"] for name in names]
    target.weight = np.concatenate(parts)
    biases = [weights.get(f"model.{name}.bias", np.zeros(len(part), part.dtype)) for name, part in zip(names, parts)]
    target.bias = np.concatenate(biases)


def fill_norm(target, name):
    target.gamma, target.beta = weights[f"model.{name}.weight"], weights[f"model.{name}.bias"]


def fill_attention(target, name, is_self):
    inputs = [f"{name}.{part}_proj" for part in "qkv"]
    for linear, group in zip(target.linear, [inputs] if is_self else [inputs[:1], inputs[1:]]):
        fill(linear, *group)
    fill(target.linear[-1], f"{name}.out_proj")
    fill_norm(target.layer_norm, f"{name}_layer_norm")


config, generation = read("config.json"), read("generation_config.json")
spec = whisper_spec.WhisperSpec(*(config[f"{part}_{what}"] for part in ("encoder", "decoder") for what in ("layers", "attention_heads")))
fill(spec.encoder.conv1, "encoder.conv1")
fill(spec.encoder.conv2, "encoder.conv2")
spec.decoder.embeddings.weight = spec.decoder.projection.weight = weights["model.decoder.embed_tokens.weight"]
for name, part in (("encoder", spec.encoder), ("decoder", spec.decoder)):
    part.position_encodings.encodings = weights[f"model.{name}.embed_positions.weight"]
    fill_norm(part.layer_norm, f"{name}.layer_norm")
    for i, layer in enumerate(part.layer):
        own = f"{name}.layers.{i}"
        fill_attention(layer.self_attention, f"{own}.self_attn", True)
        if name == "decoder":
            fill_attention(layer.attention, f"{own}.encoder_attn", False)
        fill(layer.ffn.linear_0, f"{own}.fc1")
        fill(layer.ffn.linear_1, f"{own}.fc2")
        fill_norm(layer.ffn.layer_norm, f"{own}.final_layer_norm")

spec.config.suppress_ids = generation["suppress_tokens"]
spec.config.suppress_ids_begin = generation["begin_suppress_tokens"]
spec.config.alignment_heads = generation["alignment_heads"]
spec.config.lang_ids = sorted(generation.get("lang_to_id", {}).values())
words = {**read("vocab.json"), **read("added_tokens.json")}
tokens = sorted(words, key=words.get)
spec.register_vocabulary(tokens + [f"<|{i * 0.02:.2f}|>" for i in range(config["vocab_size"] - len(tokens))])

spec.validate()
spec.optimize("int8")
os.makedirs("model")
spec.save("model")
for name in ("tokenizer.json", "preprocessor_config.json"):
    shutil.copy(f"{source}/{name}", "model")
shutil.rmtree("models")
# what stays in /models becomes an asset
os.rename("model", "models")
