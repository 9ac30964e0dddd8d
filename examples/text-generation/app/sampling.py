"""Sampling that can be checked (Token-DiFR, https://arxiv.org/abs/2511.20621).

Each token is the maximum of its logits plus Gumbel noise from the request's seed. Its margin is how far it falls short
of that maximum on another machine.
"""

import json
import os
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import numpy as np

from llama import Model

PARAMS = json.loads(os.environ["APP_PARAMS"])
SYSTEM = "You are a careful science writer. Answer in plain, complete sentences for a curious reader."
RESULT_FILE = "answers.jsonl"


@dataclass(frozen=True)
class Request:
    prompt: str
    seed: int


def read_requests() -> list[Request]:
    lines = Path(os.environ["TASK_DIR"], "data.bin").read_bytes().splitlines()
    return [Request(**json.loads(line)) for line in lines if line.strip()]


def chat(model: Model, prompt: str) -> list[int]:
    start = model.tokenize(f"<|im_start|>system\n{SYSTEM}<|im_end|>\n<|im_start|>user\n", special=True)
    return start + model.tokenize(prompt) + model.tokenize("<|im_end|>\n<|im_start|>assistant\n", special=True)


def with_noise(logits: np.ndarray, seed: int, position: int) -> np.ndarray:
    return logits + PARAMS["temperature"] * np.random.default_rng([seed, position]).gumbel(size=len(logits))


def is_complete(model: Model, tokens: list[int]) -> bool:
    return len(tokens) == PARAMS["max_tokens"] or (len(tokens) > 0 and model.is_end(tokens[-1]))


def generate(model: Model, request: Request) -> list[int]:
    model.reset()
    tokens: list[int] = []
    while not is_complete(model, tokens):
        [logits] = model.feed(tokens[-1:] or chat(model, request.prompt))
        tokens.append(int(np.argmax(with_noise(logits, request.seed, len(tokens)))))
    return tokens


@cache
def margins(model: Model, request: Request, tokens: tuple[int, ...]) -> list[float]:
    """Scores a whole answer in one pass."""
    model.reset()
    rows = model.feed(chat(model, request.prompt) + list(tokens[:-1]), rows=len(tokens))
    scores = (with_noise(logits, request.seed, position) for position, logits in enumerate(rows))
    return [float(score.max() - score[token]) for score, token in zip(scores, tokens, strict=True)]


def format_answers(model: Model, requests: list[Request], answers: list[list[int]]) -> bytes:
    return "".join(
        json.dumps({"prompt": request.prompt, "text": model.text(tokens), "tokens": tokens}) + "\n"
        for request, tokens in zip(requests, answers, strict=True)
    ).encode()
