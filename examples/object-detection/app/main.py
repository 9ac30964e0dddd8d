"""Detects objects in each image of a zip. Writes NAME.json, and NAME.jpg with a box around each object."""
import io
import json
import os
import pathlib
import zipfile

import numpy as np
import onnxruntime
from PIL import Image, ImageDraw, ImageFont, ImageOps

from nightshift_warm import serve

# Training settings: shorter and longer side, colour normalization, positional encoding size.
SHORT, LONG = 800, 1333
MEAN, SPREAD = np.array([0.485, 0.456, 0.406], np.float32), np.array([0.229, 0.224, 0.225], np.float32)
STEPS, CELL = 10_000 ** (np.arange(64) / 64), 32
results = pathlib.Path(os.environ["TASK_RESULTS_DIR"])
confidence = json.loads(os.environ["APP_PARAMS"]).get("confidence", 0.7)


def places(height, width):
    """Computes the positional encoding of each cell."""
    def waves(count):
        angles = np.arange(1, count + 1)[:, None] / count * 2 * np.pi / STEPS
        return np.stack([np.sin(angles), np.cos(angles)], 2).reshape(count, -1)

    rows, columns = np.repeat(waves(height), width, 0), np.tile(waves(width), (height, 1))
    return np.concatenate([rows, columns], 1).astype(np.float32)


def objects_in(image):
    """Returns detections with their bounding boxes, by descending confidence."""
    scale = min(SHORT / min(image.size), LONG / max(image.size))
    size = [max(1, round(length * scale)) for length in image.size]
    pixels = (np.asarray(image.resize(size, Image.BILINEAR), np.float32) / 255 - MEAN) / SPREAD
    width, height = (-(-length // CELL) for length in size)
    scores, boxes = session.run(None, {"picture": pixels.transpose(2, 0, 1)[None], "places": places(height, width)})
    objects = []
    for score, (x, y, width, height) in zip(scores[:, :-1], boxes):
        if score.max() >= confidence:
            box = np.array([x - width / 2, y - height / 2, x + width / 2, y + height / 2]) * (image.size * 2)
            label, score = labels[score.argmax()], round(float(score.max()), 2)
            objects.append({"label": label, "score": score, "box": box.round().astype(int).tolist()})
    return sorted(objects, key=lambda found: (-found["score"], found["box"]))


options = onnxruntime.SessionOptions()
options.intra_op_num_threads = 1
session = onnxruntime.InferenceSession("/models/model.onnx", options, providers=["CPUExecutionProvider"])
with open("/models/labels.txt", encoding="utf-8") as file:
    labels = file.read().splitlines()
font = ImageFont.load_default(24)


def handle_chunk() -> None:
    with zipfile.ZipFile(os.path.join(os.environ["TASK_DIR"], "data.bin")) as batch:
        for name in batch.namelist():
            target = results / name
            target.parent.mkdir(parents=True, exist_ok=True)
            try:
                # Apply the EXIF orientation.
                image = ImageOps.exif_transpose(Image.open(io.BytesIO(batch.read(name)))).convert("RGB")
            except OSError as error:  # report a corrupt image and continue
                # Strip the memory address, which differs between runs.
                problem = str(error).split(" <")[0]
                pathlib.Path(f"{target}.problem.txt").write_text(f"{name}: {problem}\n", encoding="utf-8")
                continue
            objects = objects_in(image)
            target.with_suffix(".json").write_text(json.dumps(objects), encoding="utf-8")
            drawing = ImageDraw.Draw(image)
            for found in objects:
                x, y = found["box"][:2]
                drawing.rectangle(found["box"], outline="red", width=4)
                drawing.text((x + 8, y + 4), f"{found['label']} {found['score']}", "red", font)
            image.save(target.with_suffix(".jpg"))
            print(name, [found["label"] for found in objects])


serve(handle_chunk)
