"""Scores the answers of a chunk with the same model and noise. Exits with 10 if another process must have made them."""

import json
import os
import sys
from pathlib import Path
from typing import Any

from llama import Model
from sampling import PARAMS, RESULT_FILE, Request, format_answers, is_complete, margins, read_requests

MAX_RESULT_BYTES = 16 * 1024**2


def measure(model: Model, requests: list[Request], answers: list[list[int]]) -> tuple[float, float]:
    """The mean and the largest margin. The mean is over full-length answers, or one token could fail a short one."""
    pairs = zip(requests, answers, strict=True)
    found = [margin for request, tokens in pairs for margin in margins(model, request, tuple(tokens))]
    return sum(found) / (len(answers) * PARAMS["max_tokens"]), max(found)


def is_answer(model: Model, tokens: Any) -> bool:
    if not isinstance(tokens, list) or len(tokens) > PARAMS["max_tokens"]:
        return False
    if not all(type(token) is int and 0 <= token < model.vocab_size for token in tokens):
        return False
    return is_complete(model, tokens) and not any(model.is_end(token) for token in tokens[:-1])


def find_problem(model: Model, requests: list[Request], content: bytes) -> str | None:
    try:
        answers = [json.loads(line)["tokens"] for line in content.splitlines()]
    except (ValueError, KeyError, TypeError, RecursionError):
        return "it is malformed"
    if len(answers) != len(requests) or not all(is_answer(model, tokens) for tokens in answers):
        return "an answer is missing, or does not end where the model ends it"
    if content != format_answers(model, requests, answers):
        return "its text is not that of its tokens"
    mean, largest = measure(model, requests, answers) if answers else (0, 0)
    if mean > PARAMS["max_mean_margin"] or largest > PARAMS["max_token_margin"]:
        return f"its mean margin is {mean:.4f}, and its largest {largest:.2f}"
    return None


def check(directory: Path) -> str | None:
    file = directory / RESULT_FILE
    if list(directory.iterdir()) != [file] or not file.is_file() or file.stat().st_size > MAX_RESULT_BYTES:
        return f"it is not just {RESULT_FILE}"
    return find_problem(Model(), read_requests(), file.read_bytes())


if __name__ == "__main__":
    if problem := check(Path(os.environ["RESULT_DIR"])):
        print(f"the result is wrong: {problem}", file=sys.stderr)
        sys.exit(10)
