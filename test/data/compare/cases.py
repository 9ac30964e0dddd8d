"""Writes seeded pairs of results with independent writers: cases.py KIND SEED DIR.

DIR/base holds one file of each format. Every other directory holds the same files with honest noise, and unless it is
called "noise", with the single change that its name says.
"""

import csv
import gzip
import io
import json
import random
import struct
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

kind, seed, root = sys.argv[1], int(sys.argv[2]), Path(sys.argv[3])
rng = random.Random(seed)
ROWS = rng.randint(70, 300)
SCALES = [10.0 ** rng.randint(-8, 8) for _ in range(3)]
BASE = [[1_000_000 + i, f"item{i} v1.5", *(rng.gauss(0, scale) for scale in SCALES)] for i in range(ROWS)]
# cancellation leaves a tiny element with the error of its neighbours
BASE[5][2] *= 1e-7


def table(change):
    if change == "base":
        return BASE
    rows = [[*row[:2], *(x + rng.uniform(-1e-5, 1e-5) * scale for x, scale in zip(row[2:], SCALES))] for row in BASE]
    at, column = rng.randrange(ROWS - 1), rng.randrange(3)
    if change == "value":
        rows[at][2 + column] += 0.01 * SCALES[column]
    elif change == "nan":
        rows[at][2 + column] = float("nan")
    elif change == "integer":
        rows[at][0] += 1
    elif change == "text":
        rows[at][1] = rows[at][1].replace("1.5", "1.6")
    elif change == "missing-row":
        del rows[at]
    elif change == "swapped-rows":
        rows[at], rows[at + 1] = rows[at + 1], rows[at]
    elif change == "fewer-digits":
        rows = [[*row[:2], *(float(f"{x:.1e}") for x in row[2:])] for row in rows]
    elif change == "zeroed":
        rows = [row if i == at else [*row[:2], 0.0, 0.0, 0.0] for i, row in enumerate(rows)]
    return rows


def written(write):
    buffer = io.BytesIO()
    write(buffer)
    return buffer.getvalue()


def numbers(change):
    import numpy as np

    rows = table(change)
    time = 1e9 if change == "base" else rng.uniform(1.1e9, 2e9)
    level = 9 if change == "base" else 1
    text = io.StringIO()
    csv.writer(text).writerows([["id", "name", "x", "y", "z"], *rows])
    sheet = text.getvalue().encode()
    objects = [{"id": i, "name": name, "x": x, "more": {"x": [y]}, "z": z} for i, name, x, y, z in rows]
    ids, names = np.array([row[0] for row in rows]), np.array([row[1] for row in rows], "S16")
    matrix = np.array([row[2:] for row in rows], "f4")
    members = [("a/table.csv", sheet), ("x" * 120, b"same")][:: 1 if change == "base" else -1]

    def tar(file, form):
        with tarfile.open(fileobj=file, mode="w", format=form) as archive:
            for name, data in members:
                info = tarfile.TarInfo(name)
                info.size, info.mtime = len(data), time
                archive.addfile(info, io.BytesIO(data))

    def zipped(file):
        with zipfile.ZipFile(file, "w") as archive:
            for name, data in members:
                info = zipfile.ZipInfo(name, (1990 + level, 1, 1, 0, 0, 0))
                archive.writestr(info, data, zipfile.ZIP_DEFLATED if level == 9 else zipfile.ZIP_STORED)

    header, offset = {}, 0
    tensors = [("ids", "I64", ids), ("names", "U8", names.view("u1")), ("matrix", "F32", matrix)]
    for name, dtype, array in tensors:
        header[name] = {"dtype": dtype, "shape": array.shape, "data_offsets": [offset, offset + array.nbytes]}
        offset += array.nbytes
    head = json.dumps(header).encode()
    records = np.array([tuple(row) for row in rows], "i8,U16,f4,>f8,c16")
    return {
        "table.csv": sheet,
        "table.json": json.dumps(objects, indent=1).encode(),
        "table.jsonl": "".join(json.dumps(one) + "\n" for one in objects).encode(),
        "aligned.txt": "".join("{} {} {:16.7e} {:16.7e} {:16.7e}\n".format(*row) for row in rows).encode(),
        "labelled.txt": "".join("{} {}\nx: {!r}\ny = {!r}\nz={!r}\n".format(*row) for row in rows).encode(),
        "table.csv.gz": gzip.compress(sheet, level, mtime=time),
        "gnu.tar": written(lambda file: tar(file, tarfile.GNU_FORMAT)),
        "pax.tgz": gzip.compress(written(lambda file: tar(file, tarfile.PAX_FORMAT)), level, mtime=time),
        "table.zip": written(zipped),
        "records.npy": written(lambda file: np.save(file, records)),
        "arrays.npz": written(lambda file: np.savez_compressed(file, ids, names, np.asfortranarray(matrix))),
        "model.safetensors": struct.pack("<Q", len(head)) + head + b"".join(it[2].tobytes() for it in tensors),
    }


def parquet(change):
    import pyarrow as pa
    import pyarrow.parquet as pq

    rows = [{"id": i, "it's": name, "x": x, "v": [y, None], "s": {"z": z}} for i, name, x, y, z in table(change)]
    return {"table.parquet": written(lambda file: pq.write_table(pa.Table.from_pylist(rows), file))}


def media(change):
    import numpy as np

    noise = np.random.default_rng(rng.randrange(2**32))
    directory = root / change

    def encode(source, data, names, options):
        outputs = [word for name in names for word in [*options, str(directory / name)]]
        subprocess.run(["ffmpeg", "-v", "error", *source.split(), "-i", "-", *outputs], input=data, check=True)

    t, y, x, c = np.ogrid[:24, :96, :128, :3]
    frames = 128 + 60 * np.sin(x / 7 + t / 3 + c + seed) + 50 * np.cos(y / 5 - t / 4 + x * y / 900)
    sound = 9000 * np.sin(np.arange(24_000) ** 1.2 / (40 + seed % 10))
    if change != "base":
        frames += noise.uniform(-0.05, 0.05, frames.shape)
        sound += noise.uniform(-0.5, 0.5, sound.shape)
    frame, top, left, start = rng.randrange(23), rng.randrange(64), rng.randrange(96), rng.randrange(20_000)
    if change == "region":
        frames[frame, top : top + 32, left : left + 32] = 255
        sound[start : start + 1000] = 0
    image = frames[frame].copy() if change == "region" else frames[0]
    if change == "region":
        image = np.where(image == 255, 255, frames[0])
    if change == "shorter":
        frames, image, sound = frames[:-1], image[:-2], sound[:-2400]
    threads = ["-threads", "1" if change == "base" else "4", "-pix_fmt", "yuv420p"]
    raw = "-f rawvideo -pix_fmt rgb24 -s 128x"
    encode(raw + "96", frames.astype("u1").tobytes(), ["v.mp4", "v.mkv"], threads)
    encode(raw + str(len(image)), image.astype("u1").tobytes(), ["i.png", "i.jpg", "i.webp", "i.tif"], [])
    samples = sound.astype("i2").tobytes()
    encode("-f s16le -ar 48000", samples, ["s.wav", "s.flac", "s.mp3", "s.opus"], [])
    # With its defaults, this encoder turns the noise into a loud difference for some seeds.
    steady = ["-b:a", "256k", "-aac_coder", "fast", "-aac_pns", "0", "-aac_tns", "0"]
    encode("-f s16le -ar 48000", samples, ["s.m4a"], steady)
    return {path.name: path.read_bytes() for path in directory.iterdir()}


CHANGES = ["value", "nan", "integer", "text", "missing-row", "swapped-rows", "fewer-digits", "zeroed"]
for change in ["base", "noise", "appended", "truncated", *(["region", "shorter"] if kind == "media" else CHANGES)]:
    (root / change).mkdir()
    for name, data in {"numbers": numbers, "parquet": parquet, "media": media}[kind](change).items():
        edited = {"appended": data + b"extra bytes\n", "truncated": data[: len(data) // 3]}.get(change, data)
        (root / change / name).write_bytes(edited)
