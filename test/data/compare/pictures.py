"""Writes images with independent writers: pictures.py DIR. Each case is a file in DIR/a and one in DIR/b."""

import sys
from pathlib import Path

import numpy as np
import png
from PIL import Image, PngImagePlugin

root = Path(sys.argv[1])
rng = np.random.default_rng(1)
y, x = np.mgrid[:61, :67]
smooth = 0.5 + 0.3 * np.sin(x / 7) + 0.15 * np.cos(y / 5 + x * y / 900)

for side in "ab":
    (root / side).mkdir()
    b = side == "b"

    def save(name, pixels, side=side, **options):
        Image.fromarray(pixels).save(root / side / name, **options)

    def mask(value, size, dtype="u1"):
        pixels = np.zeros((64, 64), dtype)
        pixels[13 : 13 + size, 6 : 6 + size] = value
        return pixels

    save("empty-mask.png", mask(0 if b else 1, 40))
    save("other-class.tif", mask(2 if b else 3, 40))
    save("other-class.webp", mask(2 if b else 3, 40), lossless=True)
    save("shifted-labels.png", mask(1002 if b else 1000, 40, "u2"))
    save("small-cell.png", mask(4 if b else 5, 5))
    photo = (smooth * 250).astype("u1")
    save("brighter.png", photo + b)
    save("scattered.png", (smooth * 250 + rng.uniform(-0.5, 0.5, x.shape)).astype("u1"))
    save("scattered-deep.png", (smooth * 65000 + rng.normal(0, 3, x.shape)).astype("u2"))

    for name, text in ("dated.png", f"2026-01-0{1 + b}"), ("stuffed.png", "x" * 20_000 * b):
        info = PngImagePlugin.PngInfo()
        info.add_text("Comment", text)
        info.add_itxt("Date", f"Monday {b}", zip=True)
        info.add_text("Workflow", "y" * 50_000)
        save(name, photo, pnginfo=info)
    for name, orientation in ("dated.jpg", 1), ("turned.jpg", 1 + 2 * b):
        exif = Image.Exif()
        exif[306], exif[274] = f"2026:01:0{1 + b} 10:00:00", orientation
        save(name, photo, exif=exif)

    # one pixel goes from dark to bright in the last channel; pypng writes no filters, and PIL chooses among them
    for planes, depth in (1, 1), (1, 2), (1, 4), (1, 8), (1, 16), (2, 8), (2, 16), (3, 8), (3, 16), (4, 8), (4, 16):
        pixels = np.dstack([np.roll(smooth, 9 * i, 1) * (2**depth - 1) for i in range(planes)]).round().astype(int)
        pixels[43, 29, -1] = (2**depth - 1) * b
        path = root / side / f"pixel-{planes}-{depth}.png"
        png.from_array(pixels.reshape(61, -1).tolist(), f"{['L', 'LA', 'RGB', 'RGBA'][planes - 1]};{depth}").save(path)
        if b and depth == 8:
            Image.open(path).copy().save(path, optimize=True)
    indexes = (smooth * 15).astype(int)
    indexes[43, 29] = 15 * b
    for name, options in ("palette", {"palette": [(17 * i,) * 3 for i in range(16)]}), ("interlaced", {"interlace": 1}):
        with open(root / side / f"pixel-{name}.png", "wb") as file:
            png.Writer(67, 61, bitdepth=4, **options).write(file, indexes.tolist())
