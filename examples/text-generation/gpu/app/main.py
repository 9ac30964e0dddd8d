"""Answers each request of a chunk on a GPU. The checker scores the same weights with llama.cpp on a CPU."""

import os
from pathlib import Path

import numpy as np
import torch
from transformers import AutoModelForCausalLM

from llama import CONTEXT_TOKENS, MODEL_FILE, Model
from nightshift_warm import serve
from sampling import PARAMS, RESULT_FILE, format_answers, generate, read_requests

DEVICE = "cuda"


class GpuModel(Model):
    """Takes only its tokenizer from llama.cpp, whose package on PyPI has no CUDA."""

    def __init__(self) -> None:
        super().__init__()
        file = Path(MODEL_FILE)
        network = AutoModelForCausalLM.from_pretrained(file.parent, gguf_file=file.name, dtype=torch.float32)
        self.network = network.to(DEVICE)
        self.cache = None

    def reset(self) -> None:
        self.cache = None

    @torch.inference_mode()
    def feed(self, tokens: list[int], rows: int = 1) -> np.ndarray:
        output = self.network(torch.tensor([tokens], device=DEVICE), past_key_values=self.cache, use_cache=True)
        self.cache = output.past_key_values
        if self.cache.get_seq_length() > CONTEXT_TOKENS:
            raise ValueError(f"a prompt and its answer must fit in {CONTEXT_TOKENS} tokens")
        return output.logits[0, -rows:].cpu().numpy()


def handle_chunk() -> None:
    requests = read_requests()
    answers = [generate(model, request) for request in requests]
    Path(os.environ["TASK_RESULTS_DIR"], RESULT_FILE).write_bytes(format_answers(model, requests, answers))
    if PARAMS["calibrate"]:
        from calibrate import calibrate

        calibrate(Model(), requests, answers)


model = GpuModel()
serve(handle_chunk)
