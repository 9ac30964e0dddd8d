"""What a Snakemake job needs, and how to run it without starting Snakemake again.

Snakemake imports plugins while it starts, so its own modules are imported only when they are used.
"""

import contextlib
import math
import os
import re
import string
import tempfile
from typing import Any

from snakemake_interface_common.exceptions import WorkflowError

Job = Any
"""A `Job` or `GroupJob` of Snakemake, whose plugin interface has too little of them."""

_GPU_RESOURCES = ("gpu", "gpus", "nvidia_gpu")
_THREAD_VARIABLES = [f"{name}_NUM_THREADS" for name in ("OMP", "GOTO", "OPENBLAS", "MKL", "NUMEXPR")]
_JOB_FIELDS = {"input", "output", "params", "wildcards", "threads", "resources", "log", "rule"}
# Linux allows 128 KiB for one argument.
_MAX_LINE_BYTES = 100_000


def members(job: Job) -> list[Job]:
    return list(job.jobs) if job.is_group() else [job]


def needs(job: Job) -> dict[str, int]:
    """The resource fields of a step."""
    fields = {"cores": max(1, job.threads)}
    memory_mb = job.resources.get("mem_mb")
    # Snakemake guesses the memory of a rule that states none. As a limit, that would kill rules that work locally.
    is_guessed = all(_is_default(member.rule, "mem") for member in members(job))
    if isinstance(memory_mb, int) and memory_mb > 0 and not is_guessed:
        fields["memoryMiB"] = math.ceil(memory_mb * 1000**2 / 1024**2)
    for name in _GPU_RESOURCES:
        if count := job.resources.get(name):
            fields["gpus"] = _gpu_count(job, name, count)
    return fields


def _gpu_count(job: Job, name: str, value: object) -> int:
    if not str(value).isdecimal():
        raise WorkflowError(f"the resource {name} of {job.name} must be a number of GPUs, not {value!r}")
    return int(str(value))


def _is_default(rule: Any, name: str) -> bool:
    """Whether a rule has Snakemake's built-in expression for a resource."""
    from snakemake.resources import Resources

    expression = Resources.DEFAULTS["full"][name]
    return any(resource.raw == expression for resource in rule.resources.values())


def outside_inputs(job: Job, workflow: Any) -> list[str]:
    """Other machines get an owner-only path outside the project only if a command names it."""
    # Snakemake reads the workflow's source files from copies in a private directory.
    paths = [workflow.sourcecache.runtime_cache_path, *job.input]
    project = os.path.join(os.getcwd(), "")
    return [path for path in map(os.path.realpath, paths) if not path.startswith(project)]


def create_output_directories(job: Job) -> set[str]:
    """Creates the directories of a job's outputs, logs and benchmark, and returns their real paths."""
    paths = [path for member in members(job) for path in member.products()]
    directories = {os.path.dirname(os.path.abspath(path)) for path in paths}
    for directory in directories:
        os.makedirs(directory, exist_ok=True)
    return {os.path.realpath(directory) for directory in directories}


def snakemake_directories(job: Job, workflow: Any) -> set[str]:
    """The real paths of the temporary, shadow and cache directories that Snakemake uses for a job."""
    paths = []
    for member in members(job):
        if member.is_shadow:
            paths.append(workflow.persistence.shadow_path)
        if member.rule.cache and member.rule.cache.output and hasattr(workflow.output_file_cache, "path"):
            paths.append(workflow.output_file_cache.path)
        if _is_default(member.rule, "tmpdir"):
            continue
        # `member.resources` leaves this one to the machine that runs the job.
        resources = member.rule.expand_resources(
            member.wildcards_dict, member.input, member.attempt, skip_evaluation=set()
        )
        tmpdir = resources.get("tmpdir")
        if tmpdir and tmpdir not in (tempfile.gettempdir(), "/tmp", "/var/tmp", "/dev/shm", "<TBD>"):
            with contextlib.suppress(OSError):  # The job reports that itself.
                os.makedirs(tmpdir, exist_ok=True)
                paths.append(tmpdir)
    return set(map(os.path.realpath, paths))


def shell_command(job: Job, workflow: Any) -> list[str] | None:
    """The arguments that Snakemake's `shell` would run, or None if it would do more for this job.

    Starting Snakemake for a job takes about a second of CPU time, which most rules can do without.
    """
    from snakemake.shell import shell

    if job.is_group() or not job.is_shell or _needs_snakemake(job, workflow):
        return None
    executable = shell.get_executable()
    line = " ".join([shell._get_process_prefix(executable), job.shellcmd, shell._process_suffix]).strip()
    # "<TBD>" stands for a resource that is evaluated where the job runs.
    if executable is None or "<TBD>" in line or len(os.fsencode(line)) > _MAX_LINE_BYTES:
        return None
    return [executable, "-c", line]


def _needs_snakemake(job: Job, workflow: Any) -> bool:
    from snakemake.io import is_flagged

    files = [*job.input, *job.output, *job.log]
    has_software = job.rule.conda_env or job.container_img_url or job.env_modules
    # `job.shellcmd` looks names up in the main Snakefile, also for a rule of a module.
    is_of_module = job.rule.run_func.__globals__ is not workflow.globals
    return bool(
        job.is_shadow
        or job.benchmark
        or job.resources.get("shell_exec")
        or not _is_default(job.rule, "tmpdir")
        or workflow.workflow_settings.cache is not None
        or (has_software and workflow.deployment_settings.deployment_method)
        or any(file.is_storage or is_flagged(file, "update") for file in files)
        or (is_of_module and not _field_names(job.rule.shellcmd) <= _JOB_FIELDS)
    )


def _field_names(template: str) -> set[str]:
    fields = [field for _, field, _, _ in string.Formatter().parse(template) if field is not None]
    return {re.split(r"[.\[]", field)[0] for field in fields}


def shell_variables(job: Job) -> dict[str, str]:
    """The variables that Snakemake's `shell` sets."""
    threads = dict.fromkeys([*_THREAD_VARIABLES, "VECLIB_MAXIMUM_THREADS"], str(job.threads))
    return threads | dict.fromkeys(["TMPDIR", "TMP", "TEMPDIR", "TEMP"], tempfile.gettempdir())
