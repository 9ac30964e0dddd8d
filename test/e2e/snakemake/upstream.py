"""The workflows with which Snakemake tests executor plugins."""

import snakemake.common.tests


class TestNightshift(snakemake.common.tests.TestWorkflowsLocalStorageBase):
    __test__ = True

    def get_executor(self) -> str:
        return "nightshift"

    def get_executor_settings(self) -> None:
        return None
