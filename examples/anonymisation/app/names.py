"""A Presidio recognizer that finds names of people and places with BERT."""
import json

import numpy as np
import onnxruntime
from presidio_analyzer import EntityRecognizer, RecognizerResult
from tokenizers import BertWordPieceTokenizer

KINDS = {"PER": "PERSON", "LOC": "LOCATION"}
MIN_SCORE = 0.1  # a word that is less likely ends a name
MAX_TOKENS = 510  # the context length, without [CLS] and [SEP]


class NameRecognizer(EntityRecognizer):
    def __init__(self, directory):
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = 1
        self.model = onnxruntime.InferenceSession(f"{directory}/model.onnx", options, providers=["CPUExecutionProvider"])
        self.tokenizer = BertWordPieceTokenizer(f"{directory}/vocab.txt", lowercase=False)
        with open(f"{directory}/config.json", encoding="utf-8") as file:
            labels = json.load(file)["id2label"]
        self.columns = {kind: [int(i) for i, label in labels.items() if label.endswith(name)] for name, kind in KINDS.items()}
        super().__init__(list(KINDS.values()), name="names")

    def load(self):
        """Does nothing: the model is already loaded."""

    def analyze(self, text, entities, nlp_artifacts=None):
        tokens = self.tokenizer.encode(text)
        first, *ids, last = tokens.ids
        scores = []
        for start in range(0, len(ids), MAX_TOKENS):
            part = np.array([[first, *ids[start : start + MAX_TOKENS], last]])
            scores.extend(self.model.run(None, {"ids": part})[0][0][1:-1])
        words = {}  # number of a word: where its parts are, and their scores
        for place, word, score in zip(tokens.offsets[1:-1], tokens.word_ids[1:-1], scores):
            words.setdefault(word, []).append((place, score))
        return [found for kind in entities if kind in self.columns for found in self.runs(words, kind)]

    def runs(self, words, kind):
        """Merges adjacent words of the same entity type into one name."""
        found, before = [], None
        for number, parts in words.items():
            score = max(float(score[self.columns[kind]].sum()) for _, score in parts)
            if score < MIN_SCORE:
                continue
            start, end = parts[0][0][0], parts[-1][0][1]
            if before == number - 1:
                found[-1].end, found[-1].score = end, max(found[-1].score, score)
            else:
                found.append(RecognizerResult(kind, start, end, score))
            before = number
        return found
