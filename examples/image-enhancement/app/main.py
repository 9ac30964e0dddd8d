"""Upscales each image in a zip 4x with a super-resolution model."""
import io
import os
import pathlib
import zipfile

import numpy as np
import onnxruntime
from PIL import Image, ImageOps

from nightshift_warm import serve

SCALE = 4
# Tiling bounds memory use; the overlap gives each tile its context.
PIECE, AROUND = 192, 8
options = onnxruntime.SessionOptions()
options.intra_op_num_threads = 1
session = onnxruntime.InferenceSession("/model/model.onnx", options, providers=["CPUExecutionProvider"])


def enlarged(image):
    """Upscales an image 4x."""
    source = np.pad(np.asarray(image), ((AROUND, AROUND), (AROUND, AROUND), (0, 0)), "edge")
    large = np.empty((image.height * SCALE, image.width * SCALE, 3), np.uint8)
    for top in range(0, image.height, PIECE):
        for left in range(0, image.width, PIECE):
            piece = source[top : top + PIECE + 2 * AROUND, left : left + PIECE + 2 * AROUND].astype(np.float32) / 255
            pixels = session.run(None, {"LR_input": piece.transpose(2, 0, 1)[None]})[0][0].transpose(1, 2, 0)
            inner = pixels[AROUND * SCALE : -AROUND * SCALE, AROUND * SCALE : -AROUND * SCALE]
            place = large[top * SCALE :, left * SCALE :][: inner.shape[0], : inner.shape[1]]
            place[:] = (inner.clip(0, 1) * 255).round()
    return Image.fromarray(large)


def handle_chunk() -> None:
    with zipfile.ZipFile(os.path.join(os.environ["TASK_DIR"], "data.bin")) as batch:
        for name in batch.namelist():
            target = pathlib.Path(os.environ["TASK_RESULTS_DIR"], name)
            target.parent.mkdir(parents=True, exist_ok=True)
            try:
                # Apply the EXIF orientation.
                image = ImageOps.exif_transpose(Image.open(io.BytesIO(batch.read(name)))).convert("RGB")
            except OSError as error:  # report a corrupt image and continue
                # Strip the memory address, which differs between runs.
                problem = str(error).split(" <")[0]
                pathlib.Path(f"{target}.problem.txt").write_text(f"{name}: {problem}\n", encoding="utf-8")
                continue
            large = enlarged(image)
            large.save(target.with_suffix(".png"))
            print(name, image.size, "->", large.size)


serve(handle_chunk)
