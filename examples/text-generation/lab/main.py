"""Has a language model write about some topics, and collects its texts. Run it again after any interruption."""

import argparse
import json
import uuid
from pathlib import Path
from typing import Any

import nightshift

TOPICS = "glaciers,jazz,vaccines,coral reefs,compilers,bicycles,volcanoes,rainbows,bridges,chess,earthquakes,bees"
# the checker's limits are calibrated for this many
REQUESTS_PER_CHUNK = 3


def requests_of(chunk: int) -> list[dict[str, Any]]:
    topics = TOPICS.split(",")
    seeds = range(chunk * REQUESTS_PER_CHUNK, (chunk + 1) * REQUESTS_PER_CHUNK)
    return [{"prompt": f"Write three paragraphs about {topics[seed % len(topics)]}.", "seed": seed} for seed in seeds]


def texts_of(outcome: nightshift.ChunkOutcome, chunk: int) -> list[dict[str, str]] | None:
    """None for a malformed result, which is possible if it was not checked."""
    try:
        lines = outcome.file("answers.jsonl").text().splitlines()
        pairs = zip(requests_of(chunk), map(json.loads, lines), strict=True)
        return [{"prompt": request["prompt"], "text": str(answer["text"])} for request, answer in pairs]
    except (ValueError, KeyError, TypeError, RecursionError):
        return None
    except nightshift.NightshiftError as error:
        if error.code != "NS_E_BLOB_MISSING":
            raise
        return None


def save(state: dict[str, Any], file: Path) -> None:
    file.with_suffix(".new").write_text(json.dumps(state, indent=1))
    file.with_suffix(".new").replace(file)


def write_texts(app: Path, file: Path, count: int) -> None:
    fresh = {"job": f"text-generation {uuid.uuid4().hex[:8]}", "count": count, "chunks": {}}
    state = json.loads(file.read_text()) if file.exists() else fresh
    save(state, file)
    with nightshift.connect().open(app, name=state["job"]) as job:
        for chunk in range(state["count"]):
            job.add("".join(json.dumps(request) + "\n" for request in requests_of(chunk)), key=str(chunk))
        job.close()
        while (outcome := job.next()) is not None:
            key = str(outcome.key)
            state["chunks"].pop(key, None)
            if outcome.kind == "accepted" and (texts := texts_of(outcome, int(key))) is not None:
                state["chunks"][key] = {"texts": texts, "checked": outcome.checked, "workers": outcome.workers}
            print(f"chunk {key}: {outcome.kind}{', and left out' if key not in state['chunks'] else ''}", flush=True)
            save(state, file)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("app", type=Path)
    parser.add_argument("out", type=Path)
    parser.add_argument("--chunks", type=int, default=4)
    options = parser.parse_args()
    options.out.mkdir(parents=True, exist_ok=True)
    write_texts(options.app, options.out / "texts.json", options.chunks)
