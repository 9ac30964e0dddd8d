"""Turns each document of a batch (a zip) into Markdown, and lists titles, headings and words."""
import csv
import os
import pathlib
import re
import subprocess
import tempfile
import zipfile

results = pathlib.Path(os.environ["TASK_RESULTS_DIR"])


def output_of(*command):
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def read(path):
    """Returns title, headings and text of a document."""
    if path.suffix.lower() == ".pdf":
        text = output_of("pdftotext", "-layout", "-nopgbrk", path, "-")
        title = re.search(r"^Title: +(.*)", output_of("pdfinfo", path), re.M)
        return title[1] if title else "", re.findall(r"^(\d+(?:\.\d+)* +[A-Z].{3,70})$", text, re.M), text
    text = output_of("pandoc", path, "-t", "gfm-raw_html", "--wrap=none", "--sandbox")
    headings = re.findall(r"^#+ +(.+)$", text, re.M)
    return headings[0] if headings else text.strip().split("\n")[0][:80], headings, text


with tempfile.TemporaryDirectory() as directory, \
        zipfile.ZipFile(os.path.join(os.environ["TASK_DIR"], "data.bin")) as batch, \
        open(results / "index.csv", "w", newline="", encoding="utf-8") as index:
    table = csv.writer(index)
    table.writerow(["document", "title", "headings", "words", "problem"])
    for name in sorted(batch.namelist()):
        try:
            title, headings, text = read(pathlib.Path(batch.extract(name, directory)))
            target = results / f"{name}.md"
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_text(text, encoding="utf-8")
            table.writerow([name, title, len(headings), len(text.split()), ""])
        except subprocess.CalledProcessError as error:  # one broken document does not cost the batch
            table.writerow([name, "", "", "", error.stderr.strip()[:200]])
        print(name)
