"""Asks a language model about each line of a chunk (number, tab, text): is it positive or negative?"""
import json
import os

import xllamacpp as llama

from nightshift_warm import serve

EXAMPLES = [
    ("Great fun, go and see it.", "positive"),
    ("A waste of time.", "negative"),
    ("A moving story with wonderful actors.", "positive"),
    ("Dull, predictable and badly written.", "negative"),
]
PROMPT = "".join(f"Review: {text}\nSentiment: {label}\n\n" for text, label in EXAMPLES)

params = llama.CommonParams()
params.model.path = "/models/model.gguf"
params.n_ctx, params.cpuparams.n_threads, params.n_parallel = 1024, 1, 1
server = llama.Server(params)


def handle_chunk() -> None:
    with open(os.path.join(os.environ["TASK_DIR"], "data.bin"), encoding="utf-8") as chunk, \
            open(os.path.join(os.environ["TASK_RESULTS_DIR"], "labels.tsv"), "w", encoding="utf-8") as labels:
        for index, line in enumerate(chunk):
            number, text = line.rstrip("\n").split("\t", 1)
            answer = server.handle_completions(
                {
                    "prompt": f"{PROMPT}Review: {text}\nSentiment:",
                    "temperature": 0,
                    "max_tokens": 2,
                    "cache_prompt": index > 0,  # a result must not depend on the previous chunk
                    "grammar": 'root ::= " positive" | " negative"',  # no other answer is possible
                }
            )
            answer = json.loads(answer) if isinstance(answer, str) else answer
            label = (answer.get("choices") or [{}])[0].get("text", answer.get("content", "")).strip()
            labels.write(f"{number}\t{label}\t{text}\n")


serve(handle_chunk)
