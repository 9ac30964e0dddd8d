"""Starts Snakemake for a job that is more than a shell line. That process reads the Snakefile again."""

import datetime
import hashlib
import json
import os
import sys
import uuid
from pathlib import PurePath
from typing import Any

_VARIABLE = "_NIGHTSHIFT_SNAKEMAKE_JOB"
_SCALARS = (str, int, float, PurePath, datetime.date, uuid.UUID)
# Linux allows 128 KiB for one variable.
_MAX_COMPARED = 1000

COMMAND = f"from {__name__} import main; main()"


def variables_for(job: Any, digests: dict[str, str]) -> dict[str, str]:
    """Snakemake's own `--target-jobs` cannot express a wildcard with a comma."""
    targets = [(spec.rulename, dict(spec.wildcards_dict)) for spec in job.get_target_spec()]
    return {_VARIABLE: json.dumps([targets, digests])}


def digests_of(workflow: Any) -> dict[str, str]:
    """Of the Snakefile's simple variables and settings. The values themselves may be secrets."""
    values = {name: value for name, value in workflow.globals.items() if not name.startswith("__")}
    values |= {f"config[{name!r}]": value for name, value in workflow.config.items()}
    simple = [(name, value) for name, value in values.items() if isinstance(value, _SCALARS)][:_MAX_COMPARED]
    return {name: hashlib.sha256(ascii(str(value)).encode()).hexdigest()[:8] for name, value in simple}


def main() -> None:
    from snakemake import cli
    from snakemake.workflow import Workflow
    from snakemake_interface_executor_plugins.utils import TargetSpec

    targets, expected = json.loads(os.environ.pop(_VARIABLE))
    execute = Workflow.execute

    def compare_and_execute(workflow: Any, *args: Any, **kwargs: Any) -> Any:
        if changed := [name for name, digest in digests_of(workflow).items() if expected.get(name, digest) != digest]:
            print(
                f"nightshift: the rule {targets[0][0]} reads the Snakefile again, and gets another value for "
                f"{', '.join(changed)}; if it depends on that, pass the value with --config",
                file=sys.stderr,
            )
        return execute(workflow, *args, **kwargs)

    Workflow.execute = compare_and_execute
    cli.parse_target_jobs_cli_args = lambda _: [TargetSpec(*target) for target in targets]
    cli.main()
