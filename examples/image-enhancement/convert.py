"""Converts a TensorFlow.js model to model/model.onnx. Runs at image build time."""
import json
import os
import shutil

import numpy as np
import onnx
from onnx import TensorProto, helper, numpy_helper

with open("original/model.json", encoding="utf-8") as file:
    original = json.load(file)
weights, nodes, params = {}, [], []
for group in original["weightsManifest"]:
    data, at = b"", 0
    for path in group["paths"]:
        with open(f"original/{path}", "rb") as file:
            data += file.read()
    for about in group["weights"]:
        size = int(np.prod(about["shape"]))
        weights[about["name"]] = np.frombuffer(data, np.float32, size, at).reshape(about["shape"])
        at += 4 * size
    assert at == len(data)


def constant(name, value):
    params.append(numpy_helper.from_array(np.ascontiguousarray(value), name))
    return name


for layer in original["modelTopology"]["model_config"]["config"]["layers"]:
    name, settings = layer["name"], layer["config"]
    inputs = [node[0] for node in layer["inbound_nodes"][0]] if layer["inbound_nodes"] else []

    def add(kind, *more, **options):
        nodes.append(helper.make_node(kind, [*inputs, *more], [name], **options))

    match layer["class_name"]:
        case "InputLayer":
            pass
        case "Conv2D":
            assert settings["strides"] == [1, 1] and settings["activation"] == "linear"
            kernel = constant(f"{name}.kernel", weights[f"{name}/kernel"].transpose(3, 2, 0, 1))
            add("Conv", kernel, constant(f"{name}.bias", weights[f"{name}/bias"]), auto_pad="SAME_UPPER")
        case "Activation":
            assert settings["activation"] == "relu"
            add("Relu")
        case "Concatenate":
            add("Concat", axis=1)
        case "Add":
            add("Add")
        case "MultiplyBeta":
            add("Mul", constant(f"{name}.beta", np.float32(settings["beta"])))
        case "PixelShuffle4x":
            add("DepthToSpace", blocksize=4)
        case other:
            raise SystemExit(f"a layer of the kind {other} is new; say here what it is in ONNX")

graph = helper.make_graph(
    nodes,
    "enlarge",
    [helper.make_tensor_value_info("LR_input", TensorProto.FLOAT, [1, 3, "height", "width"])],
    [helper.make_tensor_value_info("SR", TensorProto.FLOAT, [1, 3, "large height", "large width"])],
    params,
)
model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", 13)], ir_version=8)
onnx.checker.check_model(model)
os.makedirs("model")
onnx.save(model, "model/model.onnx")
shutil.rmtree("original")
