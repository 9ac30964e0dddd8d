"""What depends on the version of Python, or of the coordinator."""

import functools
import logging
import sys

PROTOCOL_VERSION = 2
"""Copied from src/model/versions.ts by `npm version`."""
NEWEST_TESTED_PYTHON = (3, 15)


@functools.cache
def warn_of_untested_python() -> None:
    if sys.version_info[:2] > NEWEST_TESTED_PYTHON:
        logging.getLogger("nightshift").warning(
            "nightshift: this release was tested up to Python %d.%d, and may copy your script's classes and functions "
            "wrongly on %d.%d; upgrade it, or define them in a module that the script imports",
            *NEWEST_TESTED_PYTHON,
            *sys.version_info[:2],
        )
