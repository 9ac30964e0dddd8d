"""Adds each file of in/ to an open job, and prints the results."""

from pathlib import Path

import nightshift

files = sorted(Path("in").iterdir())
with nightshift.connect().open("./count-host", name="bench") as job:
    for file in files:
        job.add(file.read_bytes(), key=file.name)
    for _ in files:
        print(job.next().file("lines").text(), end="")
