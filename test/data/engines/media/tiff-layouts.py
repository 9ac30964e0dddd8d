"""TIFFs in many layouts, without libvips or libtiff: `write DIR SEED COUNT`, or `read FILE...`."""

import hashlib
import json
import random
import sys
from pathlib import Path
from typing import Any

import numpy as np
import tifffile

EXACT_TYPES = ["uint8", "uint8", "uint16", "uint16", "int8", "int16", "uint32", "int32", "float32"]
COLOURS = {"minisblack": 1, "miniswhite": 1, "rgb": 3, "separated": 4}
ODDITIES: list[dict[str, Any]] = [
    {"type": "float16"},
    {"type": "float64"},
    {"type": "uint8", "bits": 4, "compression": None},
    {"type": "uint16", "bits": 12, "compression": None},
    {"type": "uint8", "bits": 2, "compression": None, "model": "minisblack", "extra": []},
    {"extra": [1]},
    {"model": "miniswhite"},
    {"compression": "zstd"},
    {"compression": "lzma"},
]


def write(directory: Path, seed: int, number: int) -> None:
    choose = random.Random(f"{seed} {number}").choice
    is_plain = number % 8 != 0
    spec = {
        "type": choose(EXACT_TYPES),
        "model": choose(["minisblack", "minisblack", "rgb", "separated"]),
        "extra": choose([[], [0], [2], [0, 0], [2, 0], [0, 0, 0], [0] * 6]),
        "compression": choose([None, "zlib", "lzw", "packbits"]),
        "planes": choose(["contig", "separate"]),
        "tile": choose([0, 16]),
        "order": choose(["little", "big"]),
    } | ({} if is_plain else ODDITIES[number // 8 % len(ODDITIES)])
    label = "-".join("".join(filter(str.isalnum, str(value))) for value in spec.values())
    path = directory / f"{'plain' if is_plain else 'odd'}-{number}-{label}.tif"
    bands, kind = COLOURS[spec["model"]] + len(spec["extra"]), np.dtype(spec["type"])
    noise = np.random.default_rng([seed, number])
    with tifffile.TiffWriter(path, byteorder="<>"[spec["order"] == "big"], bigtiff=choose([False, True])) as tiff:
        for _ in range(choose([1, 1, 2])):
            size = choose(range(2, 40)), choose(range(2, 40))
            shape = size if bands == 1 else (bands, *size) if spec["planes"] == "separate" else (*size, bands)
            if kind.kind == "f":
                samples = noise.normal(0, 1000, shape).astype("float32").astype(kind)
            else:
                samples = noise.integers(0, 2 ** spec.get("bits", 8 * kind.itemsize), shape).astype(kind)
            tiff.write(
                samples,
                photometric=spec["model"],
                planarconfig=spec["planes"] if bands > 1 else None,
                extrasamples=spec["extra"],
                bitspersample=spec.get("bits"),
                compression=spec["compression"],
                predictor=spec["compression"] in ("zlib", "lzw") and choose([False, True]),
                tile=(16, 16) if spec["tile"] else None,
                rowsperstrip=choose([1, 7, 64]),
                metadata=None,
            )


def summary(page: tifffile.TiffPage) -> dict[str, Any]:
    samples = np.moveaxis(page.asarray(), 0, -1) if page.axes[0] == "S" else page.asarray()
    values = [*samples.shape, hashlib.sha256(samples.astype("float64").tobytes()).hexdigest()[:16]]
    return {"values": values, "meaning": [samples.dtype.name, page.bitspersample, page.photometric, page.extrasamples]}


if sys.argv[1] == "write":
    for index in range(int(sys.argv[4])):
        write(Path(sys.argv[2]), int(sys.argv[3]), index)
else:
    print(json.dumps([[summary(page) for page in tifffile.TiffFile(name).pages] for name in sys.argv[2:]]))
