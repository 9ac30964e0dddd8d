"""Measures the margins of honest variants and of cheats, and proposes limits between them."""

import math
import tempfile
from dataclasses import replace

import gguf
from gguf import GGMLQuantizationType as Format

from check import find_problem, measure
from llama import MODEL_FILE, Model
from sampling import PARAMS, Request, format_answers, generate

# as in template.json and lab/main.py
REQUESTS_PER_CHUNK = 3

Answers = list[list[int]]


def convert(reader: gguf.GGUFReader, target: Format, file: str) -> None:
    writer = gguf.GGUFWriter(file, reader.fields["general.architecture"].contents())
    for name, field in reader.fields.items():
        if not name.startswith("GGUF.") and name != "general.architecture":
            writer.add_key_value(name, field.contents(), field.types[0], sub_type=field.types[-1])
    for tensor in reader.tensors:
        weights = gguf.dequantize(tensor.data, tensor.tensor_type)
        kind = target if weights.ndim > 1 else Format.F32
        writer.add_tensor(tensor.name, gguf.quantize(weights, kind), raw_dtype=kind)
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()


def answers_of(model: Model, requests: list[Request]) -> Answers:
    answers = [generate(model, request) for request in requests]
    model.close()
    return answers


def answers_with_weights(reader: gguf.GGUFReader, target: Format, requests: list[Request]) -> Answers:
    with tempfile.NamedTemporaryFile() as file:
        convert(reader, target, file.name)
        return answers_of(Model(file.name), requests)


def with_replaced_word(model: Model, tokens: list[int]) -> list[int]:
    middle = len(tokens) // 2
    word = next(word for [word] in map(model.tokenize, (" not", " never")) if word != tokens[middle])
    return [*tokens[:middle], word, *tokens[middle + 1 :]]


def calibrate(model: Model, requests: list[Request], own: Answers) -> None:
    def report(name: str, answers: Answers, has_margins: bool = True) -> list[tuple[float, float]]:
        parts = [slice(start, start + REQUESTS_PER_CHUNK) for start in range(0, len(requests), REQUESTS_PER_CHUNK)]
        chunks = [(requests[part], answers[part]) for part in parts]
        passed = sum(find_problem(model, chunk[0], format_answers(model, *chunk)) is None for chunk in chunks)
        found = [measure(model, *chunk) for chunk in chunks] if has_margins else []
        line = f"{name:28} passes {passed} of {len(chunks)} chunks"
        if found:
            means, largest = zip(*found, strict=True)
            line += f"; mean {min(means):.4f} to {max(means):.4f}; largest {min(largest):.2f} to {max(largest):.2f}"
        print(line, flush=True)
        return found

    reader = gguf.GGUFReader(MODEL_FILE)
    honest = report("honest: this app", own)
    honest += report("honest: flash attention", answers_of(Model(flash_attention=True), requests))
    honest += report("honest: weights as floats", answers_with_weights(reader, Format.F16, requests))
    cheap = report("cheat: 5-bit weights", answers_with_weights(reader, Format.Q5_1, requests))
    cheap += report("cheat: 4-bit weights", answers_with_weights(reader, Format.Q4_0, requests))
    report("cheat: another seed", [generate(model, replace(it, seed=it.seed + 1)) for it in requests])
    edits = [with_replaced_word(model, it) if i % REQUESTS_PER_CHUNK == 0 else it for i, it in enumerate(own)]
    edited = report("cheat: one replaced word", edits)
    report("cheat: stops early", [tokens[: len(tokens) // 2] for tokens in own], has_margins=False)

    propose("max_mean_margin", max(mean for mean, _ in honest), min(mean for mean, _ in cheap))
    propose("max_token_margin", max(largest for _, largest in honest), min(largest for _, largest in edited))


def propose(name: str, honest: float, cheat: float) -> None:
    """The limit is as many times above the honest margins as it is below those of the cheats."""
    if honest >= cheat:
        print(f"{name}: honest results and cheats overlap; make chunks longer")
    else:
        print(f"{name}: {math.sqrt(honest * cheat):.2g} is proposed, {PARAMS[name]} is set")
