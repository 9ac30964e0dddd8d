"""Classifies each image in a zip. Writes one CSV row per image."""
import csv
import io
import json
import os
import zipfile

import numpy as np
import onnxruntime
from PIL import Image, ImageOps

from nightshift_warm import serve

SIDE = 224
# The colour normalization used in training.
MEAN, SPREAD = np.array([0.485, 0.456, 0.406], np.float32), np.array([0.229, 0.224, 0.225], np.float32)
top = json.loads(os.environ["APP_PARAMS"]).get("top", 1)


def open_model() -> onnxruntime.InferenceSession:
    """Uses the GPU that the task was given, if any."""
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    if "CUDA_VISIBLE_DEVICES" not in os.environ:
        return onnxruntime.InferenceSession("/models/model.onnx", options, providers=["CPUExecutionProvider"])
    onnxruntime.preload_dlls()
    # Only newer cards have TF32, whose scores would differ from those of the others in the printed digits.
    cuda = "CUDAExecutionProvider", {"use_tf32": 0}
    opened = onnxruntime.InferenceSession("/models/model.onnx", options, providers=[cuda])
    if cuda[0] not in opened.get_providers():
        raise RuntimeError("CUDA has not started; it needs NVIDIA's driver 580 or newer")
    return opened


session = open_model()
with open("/models/labels.txt", encoding="utf-8") as file:
    labels = file.read().splitlines()


def middle(image):
    """Centre-crops an image to the model's input size."""
    image = image.convert("RGB")
    side = int(min(image.size) * 0.875)
    x, y = ((length - side) // 2 for length in image.size)
    return np.asarray(image.crop((x, y, x + side, y + side)).resize((SIDE, SIDE), Image.BICUBIC), np.float32)


def handle_chunk() -> None:
    with zipfile.ZipFile(os.path.join(os.environ["TASK_DIR"], "data.bin")) as batch, \
            open(os.path.join(os.environ["TASK_RESULTS_DIR"], "labels.csv"), "w", newline="", encoding="utf-8") as file:
        table = csv.writer(file)
        table.writerow(["picture", "label", "score", "problem"])
        for name in sorted(batch.namelist()):
            try:
                image = middle(ImageOps.exif_transpose(Image.open(io.BytesIO(batch.read(name)))))
            except OSError as error:  # report a corrupt image and continue
                # Strip the memory address, which differs between runs.
                table.writerow([name, "", "", str(error).split(" <")[0]])
                continue
            pixels = (image / 255 - MEAN) / SPREAD
            scores = session.run(None, {"input": pixels.transpose(2, 0, 1)[None]})[0][0]
            for index in scores.argsort()[::-1][:top]:
                table.writerow([name, labels[index], f"{scores[index]:.2f}", ""])


serve(handle_chunk)
