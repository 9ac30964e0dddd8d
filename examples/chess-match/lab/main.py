"""Asks whether a setting makes Stockfish stronger, and plays until that is clear. It resumes if run again."""

import argparse
import json
import re
import uuid
from pathlib import Path
from typing import Any

import nightshift
from stats import LLR_BOUND, find_outlier, log_likelihood_ratio

OPENINGS = [
    *("e4 e5 Nf3 Nc6 Bb5", "e4 e5 Nf3 Nc6 Bc4", "e4 c5 Nf3 d6", "e4 e6 d4 d5", "e4 c6 d4 d5", "e4 d6 d4 Nf6"),
    *("d4 d5 c4 e6", "d4 d5 c4 c6", "d4 Nf6 c4 g6", "d4 Nf6 c4 e6 Nc3 Bb4", "c4 e5 Nc3 Nf6", "Nf3 d5 g3 Nf6"),
]
WHITE_POINTS = {"1-0": 1, "1/2-1/2": 0.5, "0-1": 0}

State = dict[str, Any]


def score_of(outcome: nightshift.ChunkOutcome) -> float | None:
    """None for a malformed result, which is possible if it was not checked."""
    pgn = "".join(file.read().decode("latin-1") for file in outcome.files if file.name == "games.pgn")
    points = [WHITE_POINTS[result] for result in re.findall(r'^\[Result "(1-0|1/2-1/2|0-1)"\]$', pgn, re.MULTILINE)]
    # the test setting has white in the first game
    return (points[0] + 1 - points[1]) / 2 if len(points) == 2 else None


def scores_by_worker(state: State) -> dict[str, list[float]]:
    scores: dict[str, list[float]] = {}
    for pair in state["pairs"].values():
        if pair["worker"] not in state["distrusted"]:
            scores.setdefault(pair["worker"], []).append(pair["score"])
    return scores


def record(state: State, outcome: nightshift.ChunkOutcome, job: nightshift.Job) -> None:
    state["pairs"].pop(outcome.key, None)
    if outcome.kind == "accepted" and (score := score_of(outcome)) is not None:
        state["pairs"][outcome.key] = {"score": score, "worker": outcome.workers[0], "checked": outcome.checked}
    if (outlier := find_outlier(scores_by_worker(state))) is not None:
        # its results are revoked, and their pairs are played again
        job.update(distrust=[outlier])
        state["distrusted"].append(outlier)
        print(f"the scores of {outlier} differ from those of the other workers", flush=True)
    scores = [score for own in scores_by_worker(state).values() for score in own]
    llr = log_likelihood_ratio(scores)
    print(f"pair {outcome.key}: {outcome.kind}; {len(scores)} pairs count, LLR {llr:.2f}", flush=True)
    if len(scores) >= state["min_pairs"] and abs(llr) >= LLR_BOUND:
        state["verdict"] = {"is_stronger": llr > 0, "llr": llr, "pairs": len(scores), "points": 2 * sum(scores)}


def save(state: State, file: Path) -> None:
    file.with_suffix(".new").write_text(json.dumps(state, indent=1))
    file.with_suffix(".new").replace(file)


def play(app: Path, file: Path, settings: State, min_pairs: int) -> None:
    fresh = {"job": f"chess-match {uuid.uuid4().hex[:8]}", "settings": settings, "min_pairs": min_pairs}
    state = json.loads(file.read_text()) if file.exists() else {**fresh, "added": 0, "pairs": {}, "distrusted": []}
    save(state, file)
    job = nightshift.connect().open(app, name=state["job"], config={"allowPartial": True})
    while "verdict" not in state:
        for _ in range(job.wanted()):
            opening = OPENINGS[state["added"] % len(OPENINGS)]
            job.add(json.dumps({**state["settings"], "opening": opening}), key=str(state["added"]))
            state["added"] += 1
        try:
            # with a timeout, volunteers who arrive meanwhile get work too
            outcome = job.next(timeout=1)
        except TimeoutError:
            continue
        if outcome is None:
            raise SystemExit("the job has ended without a verdict")
        record(state, outcome, job)
        save(state, file)
    # games that are under way still end, and are paid
    job.finish("runs")
    job.wait()
    print("the test setting is", "stronger" if state["verdict"]["is_stronger"] else "not stronger")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("app", type=Path)
    parser.add_argument("out", type=Path)
    parser.add_argument("--test", type=json.loads, default={"Skill Level": 0}, help="UCI options, as JSON")
    parser.add_argument("--base", type=json.loads, default={}, help="likewise")
    parser.add_argument("--seconds", type=float, default=0.5, help="on each clock; a move adds 2 %% of them")
    parser.add_argument("--min-pairs", type=int, default=20, help="so that workers can be compared before the verdict")
    options = parser.parse_args()
    options.out.mkdir(parents=True, exist_ok=True)
    clock = {"seconds": options.seconds, "increment": options.seconds / 50}
    settings = {"test": options.test, "base": options.base, **clock}
    play(options.app, options.out / "match.json", settings, options.min_pairs)
