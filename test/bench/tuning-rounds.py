"""Tunes like examples/tuning, but in rounds of separate jobs: `APP OUT TRIALS SLOTS`."""

import json
import sys
import tempfile
from pathlib import Path

from main import SPACE, make_study, save

import nightshift

app, out, count, slots = Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])
out.mkdir()
study, client = make_study([]), nightshift.connect()
while len(study.trials) < count:
    trials = [study.ask(SPACE) for _ in range(slots)]
    save({"trials": [trial.params for trial in study.trials]}, out / "trials.json")
    with tempfile.TemporaryDirectory() as directory:
        for trial in trials:
            Path(directory, str(trial.number)).write_text(json.dumps(trial.params))
        job = client.run(app, input=directory)
    for outcome in job.as_completed():
        study.tell(int(str(outcome.key)), float(outcome.file("loss").text()), skip_if_finished=True)
