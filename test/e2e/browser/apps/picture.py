"""Writes the preview that its chunk names: a PNG of that width, or a web page."""

import os
import struct
import zlib
from pathlib import Path


def block(kind: bytes, data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))


def png(width: int) -> bytes:
    header = block(b"IHDR", struct.pack(">IIBBBBB", width, 1, 8, 0, 0, 0, 0))
    return b"\x89PNG\r\n\x1a\n" + header + block(b"IDAT", zlib.compress(bytes(width + 1))) + block(b"IEND", b"")


word = Path(os.environ["TASK_DIR"], "data.bin").read_text().strip()
others = {"page": b"<html><script>alert(1)</script></html>", "heavy": png(9) + bytes(2**20)}
Path(os.environ["TASK_RESULTS_DIR"], "preview.png").write_bytes(others.get(word) or png(int(word)))
