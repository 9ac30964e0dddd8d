import itertools
import os
import shlex
import sys
from typing import Any

from snakemake_interface_common.exceptions import WorkflowError
from snakemake_interface_executor_plugins.executors.base import SubmittedJobInfo
from snakemake_interface_executor_plugins.executors.real import RealExecutor
from snakemake_interface_executor_plugins.settings import ExecMode, SharedFSUsage

from . import _rules, _spawned
from ._advice import for_snakemake
from ._rules import Job
from ._steps import Ending, StepProcess

_LOG_TAIL_BYTES = 4096


class Executor(RealExecutor):
    """Not a `RemoteExecutor`, which polls for the state of its jobs: here each end is an event."""

    workflow: Any

    def __post_init__(self) -> None:
        if self.workflow.remote_execution_settings.immediate_submit:
            raise WorkflowError("--immediate-submit does not work with nightshift: Snakemake must wait for its jobs")
        if self.workflow.storage_settings.shared_fs_usage != SharedFSUsage.all():
            raise WorkflowError("with nightshift every job sees this machine's files: leave out --shared-fs-usage")
        given = getattr(self.executor_settings, "write", None) or []
        self._writable = {os.path.realpath(os.path.expanduser(path)) for path in given}
        for path in self._writable:
            if not os.path.isdir(path):
                raise WorkflowError(f"--nightshift-write: {path} is not a directory")
        self._digests = _spawned.digests_of(self.workflow)
        self._steps: StepProcess | None = None
        self._numbers = itertools.count(1)
        self._active: dict[int, SubmittedJobInfo] = {}

    def run_job(self, job: Job) -> None:
        # As the local executor does. Otherwise the output of an earlier run would outlast a job that is killed.
        for member in _rules.members(job):
            self.workflow.async_run(member.check_protected_output())
            self.workflow.async_run(member.remove_existing_output())
        directories = _rules.create_output_directories(job) | self._writable
        env = dict(self.envvars())
        argv = _rules.shell_command(job, self.workflow)
        if argv is None:
            argv = ["/bin/sh", "-c", self.format_job_exec(job)]
            env |= _spawned.variables_for(job, self._digests)
            directories |= _rules.snakemake_directories(job, self.workflow)
        else:
            env |= _rules.shell_variables(job)
        seq = next(self._numbers)
        step = {
            "seq": seq,
            "argv": argv,
            "env": env,
            "inputPaths": _rules.outside_inputs(job, self.workflow),
            "outputDirectories": list(directories),
            "logFiles": [os.path.realpath(path) for member in _rules.members(job) for path in member.log],
            **_rules.needs(job),
        }
        if self._steps is None:
            self._steps = StepProcess(self._report, self._notify, self.workflow.scheduler.executor_error_callback)
        self._active[seq] = SubmittedJobInfo(job)
        self.report_job_submission(self._active[seq])
        self._steps.submit(step)

    def shutdown(self) -> None:
        if self._steps is not None:
            self._steps.close()

    def cancel(self) -> None:
        self.shutdown()

    def _notify(self, text: str) -> None:
        self.logger.info(f"nightshift: {for_snakemake(text)}")

    def _report(self, ending: Ending) -> None:
        submitted = self._active.pop(ending.seq)
        if ending.exit_code == 0:
            self.logger.info(f"Job {submitted.job.jobid} ran on {ending.machine}.")
            self.report_job_success(submitted)
            return
        place = f" on {ending.machine}" if ending.machine else ""
        message = f"failed{place}: {for_snakemake(ending.problem or f'exit code {ending.exit_code}')}"
        if not self.workflow.output_settings.show_failed_logs:
            logs = [path for member in _rules.members(submitted.job) for path in member.log]
            message += "".join(map(_log_tail, logs))
        self.report_job_error(submitted, msg=message)

    # The rest configures the Snakemake command of a job that is more than a shell line.

    @property
    def cores(self) -> int | str:
        cores: int | None = self.workflow.resource_settings.cores
        return "all" if cores is None or cores == sys.maxsize else cores

    def format_job_exec(self, job: Job) -> str:
        python, line = self.get_python_executable(), str(super().format_job_exec(job))
        return line.replace(f"{python} -m snakemake", f"{python} -c {shlex.quote(_spawned.COMMAND)}", 1)

    def get_job_args(self, job: Job, **kwargs: Any) -> str:
        # With "all", the job would take its number of threads from the machine, and not from its reservation.
        return str(super().get_job_args(job, cores=max(1, job.threads) if self.cores == "all" else self.cores))

    def get_exec_mode(self) -> ExecMode:
        return ExecMode.REMOTE

    def get_python_executable(self) -> str:
        return shlex.quote(sys.executable)

    def get_job_exec_prefix(self, job: Job) -> str:
        return f"cd {shlex.quote(self.workflow.workdir_init)}"

    def additional_general_args(self) -> str:
        # Snakemake does not pass on a --cache that names no rules.
        cache = self.workflow.workflow_settings.cache
        return f"{'--cache ' if cache is not None and not cache else ''}--quiet progress rules host"


def _log_tail(path: str) -> str:
    # A log may be /dev/stderr.
    if not os.path.isfile(path):
        return ""
    try:
        with open(path, "rb") as log:
            log.seek(max(0, os.path.getsize(path) - _LOG_TAIL_BYTES))
            text = log.read().decode(errors="replace").rstrip()
    except OSError:
        return ""
    return f"\nEnd of {path}:\n{text}" if text else ""
