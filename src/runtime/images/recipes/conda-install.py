"""Installs conda-forge's Python with pip: conda-install.py VERSION DIRECTORY FINAL_PREFIX CACHE.

It runs on the Python of the host's distribution, which may be as old as 3.10.
"""

import asyncio
import os
import sys
from pathlib import Path

from rattler import Channel, ChannelConfig, Gateway, VirtualPackage, install, solve


async def main(version: str, directory: str, final_prefix: str, cache: str) -> None:
    mirror = os.environ.get("CONDA_CHANNEL_ALIAS")
    config = ChannelConfig(mirror.rstrip("/") + "/") if mirror else ChannelConfig()
    major, minor = version.split(".")[:2]
    # Excludes PyPy, GraalPy and free-threaded builds, which need other wheels.
    abi = f"python_abi {major}.{minor}.* *_cp{major}{minor}"
    records = await solve(
        [Channel("conda-forge", config)],
        [f"python {version}.*", abi, "pip", "setuptools", "wheel"],
        gateway=Gateway(cache_dir=Path(cache, "indexes")),
        virtual_packages=VirtualPackage.detect(),
    )
    await install(
        records,
        directory,
        cache_dir=Path(cache, "packages"),
        alternative_target_prefix=final_prefix,
        execute_link_scripts=False,
        show_progress=False,
    )


if __name__ == "__main__":
    try:
        asyncio.run(main(*sys.argv[1:]))
    except Exception as error:
        sys.exit(str(error))
