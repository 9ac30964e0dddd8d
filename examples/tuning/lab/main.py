"""Asks Optuna for trials while the workers have room, and tells it each result. Run it again after any interruption."""

import argparse
import json
import uuid
from pathlib import Path
from typing import Any

import optuna
from optuna.distributions import FloatDistribution, IntDistribution
from optuna.trial import TrialState, create_trial

import nightshift

SPACE = {
    "width": IntDistribution(3, 30, log=True),
    "rate": FloatDistribution(0.0001, 0.3, log=True),
    "decay": FloatDistribution(1e-6, 0.1, log=True),
}


def make_study(trials: list[dict[str, Any]]) -> optuna.Study:
    """Optuna cannot take a result back, so the study is built anew after a revocation."""
    study = optuna.create_study(sampler=optuna.samplers.TPESampler(constant_liar=True))
    for trial in trials:
        loss = trial.get("loss")
        state = TrialState.RUNNING if loss is None else TrialState.COMPLETE
        study.add_trial(create_trial(state=state, value=loss, params=trial["params"], distributions=SPACE))
    return study


def save(state: dict[str, Any], file: Path) -> None:
    file.with_suffix(".new").write_text(json.dumps(state, indent=1))
    file.with_suffix(".new").replace(file)


def tune(app: Path, file: Path, count: int, epochs: int) -> None:
    fresh = {"job": f"tuning {uuid.uuid4().hex[:8]}", "epochs": epochs, "trials": [], "revoked": []}
    state = json.loads(file.read_text()) if file.exists() else fresh
    save(state, file)
    trials = state["trials"]
    study = make_study(trials)
    with nightshift.connect().open(app, name=state["job"], config={"allowPartial": True}) as job:

        def add(number: int) -> None:
            job.add(json.dumps({**trials[number]["params"], "epochs": state["epochs"]}), key=str(number))

        # the last run may have ended between saving a trial and adding it
        if trials:
            add(len(trials) - 1)
        while True:
            for _ in range(min(job.wanted(), count - len(trials))):
                trials.append({"params": study.ask(SPACE).params})
                save(state, file)
                add(len(trials) - 1)
            if len(trials) >= count:
                job.close()
            try:
                # with a timeout, volunteers who arrive meanwhile get work too
                outcome = job.next(timeout=1)
            except TimeoutError:
                continue
            if outcome is None:
                return
            number = int(str(outcome.key))
            if outcome.kind == "accepted":
                trials[number] |= {"loss": float(outcome.file("loss").text()), "checked": outcome.checked}
                study.tell(number, trials[number]["loss"], skip_if_finished=True)
            elif outcome.kind == "revoked":
                trials[number].pop("loss", None)
                state["revoked"].append(number)
                study = make_study(trials)
            print(f"trial {number}: {outcome.kind} {trials[number].get('loss', outcome.error or '')}", flush=True)
            save(state, file)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("app", type=Path)
    parser.add_argument("out", type=Path)
    parser.add_argument("--trials", type=int, default=24)
    parser.add_argument("--epochs", type=int, default=40)
    options = parser.parse_args()
    optuna.logging.set_verbosity(optuna.logging.WARNING)
    options.out.mkdir(parents=True, exist_ok=True)
    tune(options.app, options.out / "trials.json", options.trials, options.epochs)
