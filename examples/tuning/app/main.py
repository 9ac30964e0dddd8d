"""Trains a network with one hidden layer to tell a ring from its surroundings, and writes its validation loss.

It only adds, multiplies and divides, so every machine gets the same bits.
"""

import json
import os
import random
from pathlib import Path

Sample = tuple[float, float, float]
Neuron = list[float]  # the weights of x and y, the bias, and the weight of its output

MAX_LOSS = 1.0


def make_samples(rng: random.Random, count: int) -> list[Sample]:
    points = [(4 * rng.random() - 2, 4 * rng.random() - 2) for _ in range(count)]
    return [(x, y, 1.0 if 0.6 < x * x + y * y < 2.4 else -1.0) for x, y in points]


def predict(network: list[Neuron], x: float, y: float) -> tuple[float, list[float]]:
    hidden = [max(0.0, wx * x + wy * y + bias) for wx, wy, bias, _ in network]
    output = 0.0
    for neuron, value in zip(network, hidden, strict=True):
        output += neuron[3] * value
    return output, hidden


def train(width: int, rate: float, decay: float, epochs: int) -> float:
    rng = random.Random(1)
    training, validation = make_samples(rng, 500), make_samples(rng, 500)
    network = [[rng.random() - 0.5 for _ in range(4)] for _ in range(width)]
    for _ in range(epochs):
        for x, y, label in training:
            output, hidden = predict(network, x, y)
            step = rate * max(-1.0, min(1.0, label - output))
            for neuron, value in zip(network, hidden, strict=True):
                if value > 0:
                    back = step * neuron[3]
                    neuron[0] += back * x
                    neuron[1] += back * y
                    neuron[2] += back
                    neuron[3] += step * value - rate * decay * neuron[3]
    loss = 0.0
    for x, y, label in validation:
        error = label - predict(network, x, y)[0]
        loss += error * error / len(validation)
    return loss if loss < MAX_LOSS else MAX_LOSS


if __name__ == "__main__":
    trial = json.loads(Path(os.environ["TASK_DIR"], "data.bin").read_text())
    loss = train(trial["width"], trial["rate"], trial["decay"], trial["epochs"])
    Path(os.environ["TASK_RESULTS_DIR"], "loss").write_text(f"{loss!r}\n")
