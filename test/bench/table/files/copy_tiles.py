"""Usage: copy_tiles.py PICTURE DIRECTORY. Saves the picture's tiles there, and joins them into all.png."""

import sys
from pathlib import Path

from PIL import Image

SIZE = 512

picture, directory = Image.open(sys.argv[1]), Path(sys.argv[2])
joined = Image.new(picture.mode, picture.size)
for x in range(0, picture.width, SIZE):
    for y in range(0, picture.height, SIZE):
        tile = directory / f"{x}-{y}.png"
        picture.crop((x, y, x + SIZE, y + SIZE)).save(tile)
        joined.paste(Image.open(tile), (x, y))
joined.save(directory / "all.png")
