"""Converts a zip of images to the requested formats, preserving colours and orientation."""
import csv
import io
import json
import os
import pathlib
import zipfile

from PIL import Image, ImageOps

params = json.loads(os.environ["APP_PARAMS"])
formats, quality, side = params.get("to", ["avif", "webp"]), params.get("quality", 60), params.get("side")
results = pathlib.Path(os.environ["TASK_RESULTS_DIR"])

with zipfile.ZipFile(os.path.join(os.environ["TASK_DIR"], "data.bin")) as batch, \
        open(results / "report.csv", "w", newline="", encoding="utf-8") as report:
    table = csv.writer(report)
    table.writerow(["picture", "format", "width", "height", "before", "after", "problem"])
    for name in batch.namelist():
        source = batch.read(name)
        for kind in formats:
            try:
                image = Image.open(io.BytesIO(source))
                profile = image.info.get("icc_profile")
                image = ImageOps.exif_transpose(image)
                if image.mode not in ("RGB", "RGBA", "L"):
                    image = image.convert("RGBA" if "transparency" in image.info else "RGB")
                if kind == "jpeg":
                    image = image.convert("RGB")
                if side:
                    image.thumbnail((side, side), Image.LANCZOS)
                target = results / pathlib.PurePath(name).with_suffix(f".{kind}")
                target.parent.mkdir(parents=True, exist_ok=True)
                image.save(target, format=kind, quality=quality, icc_profile=profile)
                table.writerow([name, kind, *image.size, len(source), target.stat().st_size, ""])
            except Exception as error:  # report a corrupt image and continue
                # Strip the memory address, which differs between runs.
                problem = str(error).split(" <")[0]
                table.writerow([name, kind, "", "", len(source), "", problem])
                print(name, problem)
                break
