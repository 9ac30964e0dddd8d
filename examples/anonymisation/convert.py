"""Converts a BERT NER model to 8-bit /models/model.onnx without PyTorch. Runs at image build time."""
import glob
import json
import os
import shutil

import numpy as np
import onnx
from onnx import TensorProto, helper, numpy_helper
from onnxruntime.quantization import quantize_dynamic
from safetensors.numpy import load_file

[source] = glob.glob("models/dslim/*")
with open(f"{source}/config.json", encoding="utf-8") as file:
    config = json.load(file)
weights, nodes, params = load_file(f"{source}/model.safetensors"), [], []
size, heads = config["hidden_size"], config["num_attention_heads"]


def add(kind, *inputs, **settings):
    name = f"{kind}{len(nodes)}"
    nodes.append(helper.make_node(kind, inputs, [name], name, **settings))
    return name


def constant(value):
    name = f"constant{len(params)}"
    params.append(numpy_helper.from_array(np.ascontiguousarray(value), name))
    return name


def linear(x, name):
    return add("Add", add("MatMul", x, constant(weights[f"{name}.weight"].T)), constant(weights[f"{name}.bias"]))


def norm(x, name):
    scale, bias = constant(weights[f"{name}.LayerNorm.weight"]), constant(weights[f"{name}.LayerNorm.bias"])
    return add("LayerNormalization", x, scale, bias, epsilon=config["layer_norm_eps"])


def attention(x, name):
    shape = constant(np.array([0, 0, heads, size // heads]))
    query, key, value = (add("Reshape", linear(x, f"{name}.self.{part}"), shape) for part in ("query", "key", "value"))
    query, value = (add("Transpose", part, perm=[0, 2, 1, 3]) for part in (query, value))
    likeness = add("MatMul", query, add("Transpose", key, perm=[0, 2, 3, 1]))
    likeness = add("Mul", likeness, constant(np.float32((size // heads) ** -0.5)))
    seen = add("Transpose", add("MatMul", add("Softmax", likeness, axis=-1), value), perm=[0, 2, 1, 3])
    return linear(add("Reshape", seen, constant(np.array([0, 0, size]))), f"{name}.output.dense")


def gelu(x):
    curve = add("Add", add("Erf", add("Mul", x, constant(np.float32(0.5**0.5)))), constant(np.float32(1)))
    return add("Mul", add("Mul", x, constant(np.float32(0.5))), curve)


words = {name: weights[f"bert.embeddings.{name}_embeddings.weight"] for name in ("word", "position", "token_type")}
places = add("Slice", constant(words["position"]), constant(np.array([0])), add("Shape", "ids", start=1), constant(np.array([0])))
x = add("Add", add("Gather", constant(words["word"] + words["token_type"][0]), "ids"), places)
x = norm(x, "bert.embeddings")
for index in range(config["num_hidden_layers"]):
    layer = f"bert.encoder.layer.{index}"
    x = norm(add("Add", x, attention(x, f"{layer}.attention")), f"{layer}.attention.output")
    x = norm(add("Add", x, linear(gelu(linear(x, f"{layer}.intermediate.dense")), f"{layer}.output.dense")), f"{layer}.output")
nodes.append(helper.make_node("Softmax", [linear(x, "classifier")], ["scores"], "scores", axis=-1))

graph = helper.make_graph(
    nodes,
    "names",
    [helper.make_tensor_value_info("ids", TensorProto.INT64, [1, "words"])],
    [helper.make_tensor_value_info("scores", TensorProto.FLOAT, [1, "words", len(config["id2label"])])],
    params,
)
model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", 17)], ir_version=8)
os.makedirs("model")
# A 7-bit range gives the same results on all CPUs.
quantize_dynamic(model, "model/model.onnx", reduce_range=True)
for name in ("config.json", "vocab.txt"):
    shutil.copy(f"{source}/{name}", "model")
shutil.rmtree("models")
# what stays in /models becomes an asset
os.rename("model", "models")
