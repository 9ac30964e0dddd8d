"""Answers each request of a chunk: a line of JSON with a prompt and a seed."""

import os
from pathlib import Path

from llama import Model
from nightshift_warm import serve
from sampling import PARAMS, RESULT_FILE, format_answers, generate, read_requests

model = Model()


def handle_chunk() -> None:
    requests = read_requests()
    answers = [generate(model, request) for request in requests]
    Path(os.environ["TASK_RESULTS_DIR"], RESULT_FILE).write_bytes(format_answers(model, requests, answers))
    if PARAMS["calibrate"]:
        from calibrate import calibrate

        calibrate(model, requests, answers)


serve(handle_chunk)
