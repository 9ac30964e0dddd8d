"""What depends on the version of Python, or on the release that a program was written for."""

import functools
import logging
import os
import sys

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


def is_release_0_3() -> bool:
    """That release gave each call its own copy of the script's state, and imported only what the call used."""
    return os.environ.get("NIGHTSHIFT_COMPAT") in ("0.3", "0.3.0")
