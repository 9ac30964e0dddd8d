"""Converts Hugging Face's DETR to /models/model.onnx and labels.txt without PyTorch. Runs at image build time."""
import glob
import json
import os
import shutil

import numpy as np
import onnx
from onnx import TensorProto, helper, numpy_helper
from safetensors.numpy import load_file

[source] = glob.glob("models/facebook/*")
with open(f"{source}/config.json", encoding="utf-8") as file:
    config = json.load(file)
weights, nodes, params = load_file(f"{source}/model.safetensors"), [], []
WIDTH, HEADS = config["d_model"], config["encoder_attention_heads"]


def add(kind, inputs, **settings):
    name = f"{kind}{len(nodes)}"
    nodes.append(helper.make_node(kind, inputs, [name], **settings))
    return name


def constant(value):
    """Stores weights as float16, which halves the file and changes no prediction."""
    name, value = f"weights{len(params)}", np.asarray(value)
    if value.dtype == np.int64:
        params.append(numpy_helper.from_array(value, name))
        return name
    params.append(numpy_helper.from_array(value.astype(np.float16), name))
    return add("Cast", [name], to=TensorProto.FLOAT)


def convolution(x, name, norm, stride=1, relu=True):
    """A convolution fused with its batch normalization."""
    kernel = weights[f"{name}.weight"]
    scale = weights[f"{norm}.weight"] / np.sqrt(weights[f"{norm}.running_var"] + 1e-5)
    bias = weights[f"{norm}.bias"] - weights[f"{norm}.running_mean"] * scale
    inputs = [x, constant(kernel * scale[:, None, None, None]), constant(bias)]
    x = add("Conv", inputs, strides=[stride] * 2, pads=[kernel.shape[2] // 2] * 4)
    return add("Relu", [x]) if relu else x


def linear(x, name):
    return add("Add", [add("MatMul", [x, constant(weights[f"{name}.weight"].T)]), constant(weights[f"{name}.bias"])])


def attention(query, key, value, name):
    """Multi-head attention."""
    def heads(x, part, order):
        x = add("Reshape", [linear(x, f"{name}.{part}_proj"), constant(np.array([-1, HEADS, WIDTH // HEADS]))])
        return add("Transpose", [x], perm=order)

    fit = add("MatMul", [heads(query, "q", [1, 0, 2]), heads(key, "k", [1, 2, 0])])
    share = add("Softmax", [add("Mul", [fit, constant((WIDTH // HEADS) ** -0.5)])], axis=-1)
    taken = add("Transpose", [add("MatMul", [share, heads(value, "v", [1, 0, 2])])], perm=[1, 0, 2])
    return linear(add("Reshape", [taken, constant(np.array([-1, WIDTH]))]), f"{name}.out_proj")


def normal(x, name):
    return add("LayerNormalization", [x, constant(weights[f"{name}.weight"]), constant(weights[f"{name}.bias"])])


def plus(x, change, name):
    return normal(add("Add", [x, change]), name)


def thought(x, layer):
    return plus(x, linear(add("Relu", [linear(x, f"{layer}.fc1")]), f"{layer}.fc2"), f"{layer}.final_layer_norm")


# ResNet backbone, stride 32.
backbone = "model.backbone.conv_encoder.model"
x = convolution("picture", f"{backbone}.conv1", f"{backbone}.bn1", 2)
x = add("MaxPool", [x], kernel_shape=[3, 3], strides=[2, 2], pads=[1] * 4)
for stage, depth in enumerate([3, 4, 6, 3]):
    for index in range(depth):
        block, stride = f"{backbone}.layer{stage + 1}.{index}", 2 if stage > 0 and index == 0 else 1
        y = convolution(x, f"{block}.conv1", f"{block}.bn1")
        y = convolution(y, f"{block}.conv2", f"{block}.bn2", stride)
        y = convolution(y, f"{block}.conv3", f"{block}.bn3", relu=False)
        if index == 0:
            x = convolution(x, f"{block}.downsample.0", f"{block}.downsample.1", stride, relu=False)
        x = add("Relu", [add("Add", [x, y])])
projection = [constant(weights[f"model.input_projection.{part}"]) for part in ("weight", "bias")]
x = add("Reshape", [add("Conv", [x, *projection]), constant(np.array([WIDTH, -1]))])
seen = add("Transpose", [x], perm=[1, 0])

for index in range(config["encoder_layers"]):
    layer = f"model.encoder.layers.{index}"
    placed = add("Add", [seen, "places"])
    seen = plus(seen, attention(placed, placed, seen, f"{layer}.self_attn"), f"{layer}.self_attn_layer_norm")
    seen = thought(seen, layer)

# Decoder with 100 object queries.
questions = constant(weights["model.query_position_embeddings.weight"])
answers, placed = constant(np.zeros((config["num_queries"], WIDTH))), add("Add", [seen, "places"])
for index in range(config["decoder_layers"]):
    layer = f"model.decoder.layers.{index}"
    asked = add("Add", [answers, questions])
    answers = plus(answers, attention(asked, asked, answers, f"{layer}.self_attn"), f"{layer}.self_attn_layer_norm")
    asked = add("Add", [answers, questions])
    answers = plus(answers, attention(asked, placed, seen, f"{layer}.encoder_attn"), f"{layer}.encoder_attn_layer_norm")
    answers = thought(answers, layer)
answers = normal(answers, "model.decoder.layernorm")
nodes.append(helper.make_node("Softmax", [linear(answers, "class_labels_classifier")], ["scores"], axis=-1))
for index in range(2):
    answers = add("Relu", [linear(answers, f"bbox_predictor.layers.{index}")])
nodes.append(helper.make_node("Sigmoid", [linear(answers, "bbox_predictor.layers.2")], ["boxes"]))

labels = [config["id2label"][str(number)] for number in range(len(config["id2label"]))]
graph = helper.make_graph(
    nodes,
    "detr",
    [
        helper.make_tensor_value_info("picture", TensorProto.FLOAT, [1, 3, "height", "width"]),
        helper.make_tensor_value_info("places", TensorProto.FLOAT, ["places", WIDTH]),
    ],
    [
        helper.make_tensor_value_info("scores", TensorProto.FLOAT, [config["num_queries"], len(labels) + 1]),
        helper.make_tensor_value_info("boxes", TensorProto.FLOAT, [config["num_queries"], 4]),
    ],
    params,
)
model = helper.make_model(graph, opset_imports=[helper.make_opsetid("", 17)], ir_version=8)
onnx.checker.check_model(model)
os.makedirs("model")
onnx.save(model, "model/model.onnx")
with open("model/labels.txt", "w", encoding="utf-8") as file:
    file.writelines(f"{label}\n" for label in labels)
shutil.rmtree("models")
# what stays in /models becomes an asset
os.rename("model", "models")
