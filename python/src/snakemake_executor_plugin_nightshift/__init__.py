"""`snakemake --executor nightshift`: runs the jobs of a workflow on all your machines.

Each job is one Nightshift command. It sees this machine's files wherever it runs, and it is reported as finished once
its changes are committed here. To Snakemake, that is a cluster with a shared file system.
"""

from dataclasses import dataclass, field

from snakemake_interface_executor_plugins.settings import CommonSettings, ExecutorSettingsBase

from ._executor import Executor

__all__ = ["Executor", "ExecutorSettings", "common_settings"]


@dataclass
class ExecutorSettings(ExecutorSettingsBase):
    write: list[str] | None = field(
        default=None,
        metadata={
            "help": "Directories that rules may write to, besides the working directory and those of their outputs.",
            "nargs": "+",
            "type": str,
            # Without these, Snakemake applies the type to the whole list.
            "parse_func": list,
            "unparse_func": list,
            "metavar": "DIR",
        },
    )


common_settings = CommonSettings(
    non_local_exec=True,
    implies_no_shared_fs=False,
    job_deploy_sources=False,
    # Command lines are kept in the job's history, and variables may hold secrets.
    pass_envvar_declarations_to_cmd=False,
    auto_deploy_default_storage_provider=False,
)
