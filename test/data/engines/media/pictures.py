"""Writes and reads test pictures without libvips: `write DIR SPECS_JSON` or `read FILE...`."""

import hashlib
import json
import sys
from pathlib import Path
from typing import Any

import numpy as np
import png
import tifffile
from PIL import Image, ImageCms, ImageOps, ImageSequence

PIXEL_SCALE = 33550
PRIVATE_TEXT = 65000


def noise(spec: dict[str, Any], page: int) -> np.ndarray:
    random = np.random.default_rng(page)
    shape = (spec["height"] + page * spec.get("growth", 0), spec["width"], spec["channels"])
    if spec["type"].startswith("float"):
        return random.normal(0, 1e5, shape).astype(spec["type"])
    limits = np.iinfo(spec["type"])
    return random.integers(limits.min, limits.max, shape, spec["type"], endpoint=True)


def write(path: Path, spec: dict[str, Any]) -> None:
    pages = [noise(spec, page) for page in range(spec.get("pages", 1))]
    x, y = spec.get("dpi", (300, 300))
    if path.suffix == ".tif":
        with tifffile.TiffWriter(path, byteorder=spec.get("order"), bigtiff=spec.get("big", False)) as tiff:
            for page in pages:
                tiff.write(
                    page[:, :, 0] if spec["channels"] == 1 else page,
                    photometric=spec["model"],
                    planarconfig=None if spec["channels"] == 1 else "contig",
                    resolution=(x, y),
                    description="spacing=0.25",
                    metadata=None,
                    extratags=[
                        (PIXEL_SCALE, "d", 3, (0.5, 0.25, 0.0)),
                        (PRIVATE_TEXT, "s", 0, "kV=15"),
                        *spec.get("tags", []),
                    ],
                )
    elif path.suffix == ".png":
        writer = png.Writer(
            spec["width"],
            spec["height"],
            greyscale=spec["channels"] < 3,
            alpha=spec["channels"] % 2 == 0,
            bitdepth=8 * pages[0].itemsize,
            x_pixels_per_unit=round(x / 0.0254),
            y_pixels_per_unit=round(y / 0.0254),
            unit_is_meter=True,
            gamma=spec.get("gamma"),
        )
        with path.open("wb") as file:
            writer.write(file, pages[0].reshape(spec["height"], -1).tolist())
    elif path.suffix == ".webp":
        first, *rest = (Image.fromarray(page) for page in pages)
        first.save(path, save_all=True, append_images=rest, lossless=True, duration=[40, 250, 90])
    elif spec["channels"] == 4:
        Image.fromarray(pages[0], "CMYK").save(path, dpi=(x, y))
    else:
        exif = Image.Exif()
        exif[0x0112] = spec["orientation"]
        profile = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
        Image.fromarray(pages[0]).save(path, dpi=(x, y), exif=exif, subsampling=0, icc_profile=profile)


def summary(pixels: np.ndarray, dpi: Any, **more: Any) -> dict[str, Any]:
    native = np.atleast_3d(pixels).astype(pixels.dtype.name)
    digest = hashlib.sha256(native.tobytes()).hexdigest()
    return {"shape": native.shape, "type": native.dtype.name, "hash": digest, "dpi": [round(n, 1) for n in dpi], **more}


def read(path: Path) -> list[dict[str, Any]]:
    if path.suffix == ".tif":
        with tifffile.TiffFile(path) as tiff:
            return [
                summary(
                    page.asarray(),
                    page.get_resolution(),
                    tags=[page.photometric, page.extrasamples, page.description]
                    + [page.tags.valueof(tag) for tag in (PIXEL_SCALE, PRIVATE_TEXT)],
                )
                for page in tiff.pages
            ]
    image = Image.open(path)
    dpi, profile = image.info.get("dpi", ()), len(image.info.get("icc_profile") or "")
    if path.suffix == ".png":
        width, height, rows, info = png.Reader(bytes=path.read_bytes()).asDirect()
        return [summary(np.array(list(rows), f"uint{info['bitdepth']}").reshape(height, width, -1), dpi, icc=profile)]
    if path.suffix == ".webp":
        return [summary(np.array(it.convert("RGB")), (), ms=it.info["duration"]) for it in ImageSequence.Iterator(image)]
    return [summary(np.array(ImageOps.exif_transpose(image)), [float(n) for n in dpi], icc=profile)]


if sys.argv[1] == "write":
    for name, given in json.loads(sys.argv[3]).items():
        write(Path(sys.argv[2], name), given)
else:
    print(json.dumps([read(Path(name)) for name in sys.argv[2:]]))
