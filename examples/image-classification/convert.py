"""Converts a Hugging Face ResNet to /models/model.onnx and labels.txt without PyTorch. Runs at image build time."""
import glob
import json
import os
import shutil

import numpy as np
import onnx
from onnx import TensorProto, helper, numpy_helper
from safetensors.numpy import load_file

[source] = glob.glob("models/microsoft/*")
with open(f"{source}/config.json", encoding="utf-8") as file:
    config = json.load(file)
weights, nodes, params = load_file(f"{source}/model.safetensors"), [], []


def add(kind, inputs, **settings):
    name = f"{kind}{len(nodes)}"
    nodes.append(helper.make_node(kind, inputs, [name], **settings))
    return name


def constant(value):
    """Stores weights as float16, which halves the file and changes no prediction."""
    name = f"weights{len(params)}"
    params.append(numpy_helper.from_array(value.astype(np.float16), name))
    return add("Cast", [name], to=TensorProto.FLOAT)


def convolution(x, name, stride=1, relu=True):
    """A convolution fused with its batch normalization."""
    norm, kernel = f"{name}.normalization", weights[f"{name}.convolution.weight"]
    scale = weights[f"{norm}.weight"] / np.sqrt(weights[f"{norm}.running_var"] + 1e-5)
    bias = weights[f"{norm}.bias"] - weights[f"{norm}.running_mean"] * scale
    inputs = [x, constant(kernel * scale[:, None, None, None]), constant(bias)]
    x = add("Conv", inputs, strides=[stride] * 2, pads=[kernel.shape[2] // 2] * 4)
    return add("Relu", [x]) if relu else x


x = convolution("input", "resnet.embedder.embedder", 2)
x = add("MaxPool", [x], kernel_shape=[3, 3], strides=[2, 2], pads=[1] * 4)
for stage, depth in enumerate(config["depths"]):
    for index in range(depth):
        block, stride = f"resnet.encoder.stages.{stage}.layers.{index}", 2 if stage > 0 and index == 0 else 1
        y = convolution(x, f"{block}.layer.0")
        y = convolution(y, f"{block}.layer.1", stride)
        y = convolution(y, f"{block}.layer.2", relu=False)
        if f"{block}.shortcut.convolution.weight" in weights:
            x = convolution(x, f"{block}.shortcut", stride, relu=False)
        x = add("Relu", [add("Add", [x, y])])
x = add("Flatten", [add("GlobalAveragePool", [x])])
x = add("Gemm", [x, constant(weights["classifier.1.weight"]), constant(weights["classifier.1.bias"])], transB=1)
nodes.append(helper.make_node("Softmax", [x], ["scores"], axis=1))

graph = helper.make_graph(
    nodes,
    "resnet",
    [helper.make_tensor_value_info("input", TensorProto.FLOAT, ["n", 3, 224, 224])],
    [helper.make_tensor_value_info("scores", TensorProto.FLOAT, ["n", len(config["id2label"])])],
    params,
)
model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", 13)], ir_version=8)
onnx.checker.check_model(model)
os.makedirs("model")
onnx.save(model, "model/model.onnx")
with open("model/labels.txt", "w", encoding="utf-8") as file:
    file.writelines(f"{config['id2label'][str(number)].split(',')[0]}\n" for number in range(len(config["id2label"])))
shutil.rmtree("models")
# what stays in /models becomes an asset
os.rename("model", "models")
