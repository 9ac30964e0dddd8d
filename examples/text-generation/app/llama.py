"""The logits of a GGUF model. llama.cpp's server does not return those of a prompt, so this calls its C API."""

import ctypes
from ctypes import POINTER, c_bool, c_char_p, c_float, c_int8, c_int32, c_void_p
from typing import Any

import numpy as np
from xllamacpp import xllamacpp

MODEL_FILE = "/models/model.gguf"
CONTEXT_TOKENS = 512
# the place of flash_attn_type in llama_context_params, in the version that requirements.txt pins
FLASH_ATTENTION_WORD = 13


class Params(ctypes.Structure):
    """Large enough for either of llama.cpp's structures of parameters."""

    _fields_ = [("words", c_int32 * 128)]


class Batch(ctypes.Structure):
    _fields_ = [
        ("n_tokens", c_int32),
        ("token", POINTER(c_int32)),
        *((name, c_void_p) for name in ("embd", "pos", "n_seq_id", "seq_id")),
        ("logits", POINTER(c_int8)),
    ]


library = ctypes.CDLL(xllamacpp.__file__)
discard_log = ctypes.CFUNCTYPE(None, c_int32, c_char_p, c_void_p)(lambda *_: None)


def call(name: str, returns: Any, *args: Any) -> Any:
    function = getattr(library, f"llama_{name}")
    function.restype = returns
    return function(*args)


def handle(name: str, *args: Any) -> c_void_p:
    address = call(name, c_void_p, *args)
    if address is None:
        raise RuntimeError(f"llama_{name} has failed")
    return c_void_p(address)


class Model:
    def __init__(self, file: str = MODEL_FILE, flash_attention: bool = False) -> None:
        call("log_set", None, discard_log, None)
        call("backend_init", None)
        self.model = handle("model_load_from_file", file.encode(), call("model_default_params", Params))
        params = call("context_default_params", Params)
        params.words[FLASH_ATTENTION_WORD] = flash_attention
        self.context = handle("init_from_model", self.model, params)
        call("set_n_threads", None, self.context, 1, 1)
        self.vocab = handle("model_get_vocab", self.model)
        self.vocab_size: int = call("vocab_n_tokens", c_int32, self.vocab)

    def close(self) -> None:
        call("free", None, self.context)
        call("model_free", None, self.model)

    def tokenize(self, text: str, special: bool = False) -> list[int]:
        data, tokens = text.encode(), (c_int32 * CONTEXT_TOKENS)()
        count = call("tokenize", c_int32, self.vocab, data, len(data), tokens, len(tokens), False, special)
        if count < 0:
            raise ValueError(f"the prompt has more than {CONTEXT_TOKENS} tokens")
        return list(tokens[:count])

    def text(self, tokens: list[int]) -> str:
        ids, buffer = (c_int32 * len(tokens))(*tokens), ctypes.create_string_buffer(256 * len(tokens))
        size = call("detokenize", c_int32, self.vocab, ids, len(ids), buffer, len(buffer), False, False)
        return buffer.raw[:size].decode(errors="replace")

    def is_end(self, token: int) -> bool:
        return bool(call("vocab_is_eog", c_bool, self.vocab, token))

    def reset(self) -> None:
        call("memory_clear", None, handle("get_memory", self.context), True)

    def feed(self, tokens: list[int], rows: int = 1) -> np.ndarray:
        """Appends tokens to the context, and returns the logits after each of the last `rows` of them."""
        wanted = (c_int8 * len(tokens))(*[0] * (len(tokens) - rows), *[1] * rows)
        batch = Batch(n_tokens=len(tokens), token=(c_int32 * len(tokens))(*tokens), logits=wanted)
        if call("decode", c_int32, self.context, batch) != 0:
            raise ValueError(f"a prompt and its answer must fit in {CONTEXT_TOKENS} tokens")
        return np.ctypeslib.as_array(call("get_logits", POINTER(c_float), self.context), (rows, self.vocab_size))
