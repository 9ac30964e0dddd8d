"""Converts a Hugging Face language model to 8-bit GGUF for llama.cpp. Runs at image build time."""
import glob
import json
import os
import shutil

import gguf
import numpy as np
from gguf.utility import SafetensorsLocal

[source] = glob.glob("models/HuggingFaceTB/*")
with open(f"{source}/config.json", encoding="utf-8") as file:
    config = json.load(file)
with open(f"{source}/tokenizer.json", encoding="utf-8") as file:
    tokenizer = json.load(file)
heads, key_heads = config["num_attention_heads"], config["num_key_value_heads"]

os.makedirs("model")
writer = gguf.GGUFWriter("model/model.gguf", "llama")
writer.add_context_length(config["max_position_embeddings"])
writer.add_embedding_length(config["hidden_size"])
writer.add_block_count(config["num_hidden_layers"])
writer.add_feed_forward_length(config["intermediate_size"])
writer.add_head_count(heads)
writer.add_head_count_kv(key_heads)
writer.add_layer_norm_rms_eps(config["rms_norm_eps"])
writer.add_rope_freq_base(config["rope_theta"])
writer.add_rope_dimension_count(config["hidden_size"] // heads)
writer.add_vocab_size(config["vocab_size"])
writer.add_file_type(gguf.LlamaFileType.MOSTLY_Q8_0)

special = {token["content"] for token in tokenizer["added_tokens"]}
words = {**tokenizer["model"]["vocab"], **{token["content"]: token["id"] for token in tokenizer["added_tokens"]}}
tokens = sorted(words, key=words.get)
writer.add_tokenizer_model("gpt2")
writer.add_tokenizer_pre("smollm")
writer.add_token_list(tokens)
writer.add_token_types([gguf.TokenType.CONTROL if token in special else gguf.TokenType.NORMAL for token in tokens])
gguf.SpecialVocab(source, load_merges=True).add_to_gguf(writer)


def numbers(tensor):
    """Widens the published bfloat16 weights to float32."""
    assert tensor.dtype == "BF16", tensor.dtype
    return (tensor.mmap_bytes().view(np.uint16).astype(np.uint32) << 16).view(np.float32).reshape(tensor.shape)


def interleaved(weights, count):
    """Permutes for RoPE: llama.cpp rotates adjacent pairs, the original the two halves of a head."""
    return weights.reshape(count, 2, -1, weights.shape[1]).swapaxes(1, 2).reshape(weights.shape)


names = gguf.get_tensor_name_map(gguf.MODEL_ARCH.LLAMA, config["num_hidden_layers"])
for path in glob.glob(f"{source}/*.safetensors"):
    for name, tensor in SafetensorsLocal(path).tensors.items():
        weights = numbers(tensor)
        if name.endswith(("q_proj.weight", "k_proj.weight")):
            weights = interleaved(weights, heads if "q_proj" in name else key_heads)
        target = names.get_name(name, try_suffixes=(".weight",))
        if weights.ndim == 1:
            writer.add_tensor(target, weights)
        else:
            kind = gguf.GGMLQuantizationType.Q8_0
            writer.add_tensor(target, gguf.quants.quantize(weights, kind), raw_dtype=kind)

writer.write_header_to_file()
writer.write_kv_data_to_file()
writer.write_tensors_to_file()
writer.close()
shutil.rmtree("models")
# what stays in /models becomes an asset
os.rename("model", "models")
