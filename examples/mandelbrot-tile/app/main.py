"""Renders the tile {"x": …, "y": …} of the Mandelbrot set as raw RGB."""
import json
import os
import struct
import zlib

params = json.loads(os.environ['APP_PARAMS'])
with open(os.path.join(os.environ['TASK_DIR'], 'data.bin'), encoding='utf-8') as file:
    tile = json.load(file)

tiles = params.get('tiles', 4)
size = params.get('size', 384) // tiles
iterations = params.get('iterations', 80)
LEFT, TOP, WIDTH = -2.2, -1.5, 3.0


def is_in_main_body(re: float, im: float) -> bool:
    """The large cardioid and the disc beside it never escape, and would take most of the time."""
    q = (re - 0.25) * (re - 0.25) + im * im
    return q * (q + re - 0.25) < im * im / 4 or (re + 1) * (re + 1) + im * im < 1 / 16


def colour(step: int) -> bytes:
    shade = 0 if step == iterations else 255 * step // iterations
    return bytes((min(255, shade * 3), min(255, shade * 2), 96 + shade * 159 // 255 if shade else 0))


def escape(re, im):
    if is_in_main_body(re, im):
        return iterations
    z_re = z_im = 0.0
    for step in range(iterations):
        re2, im2 = z_re * z_re, z_im * z_im
        if re2 + im2 > 4.0:
            return step
        z_re, z_im = re2 - im2 + re, 2.0 * z_re * z_im + im
    return iterations


def png(rgb: bytes, side: int) -> bytes:
    def block(kind: bytes, data: bytes) -> bytes:
        return struct.pack('>I', len(data)) + kind + data + struct.pack('>I', zlib.crc32(kind + data))

    lines = b''.join(b'\0' + rgb[at:at + 3 * side] for at in range(0, len(rgb), 3 * side))
    header = struct.pack('>IIBBBBB', side, side, 8, 2, 0, 0, 0)
    return b'\x89PNG\r\n\x1a\n' + block(b'IHDR', header) + block(b'IDAT', zlib.compress(lines)) + block(b'IEND', b'')


palette = [colour(step) for step in range(iterations + 1)]
pixels = bytearray()
scale = WIDTH / (size * tiles)
for row in range(size):
    im = TOP + (tile['y'] * size + row) * scale
    for column in range(size):
        pixels += palette[escape(LEFT + (tile['x'] * size + column) * scale, im)]

with open(os.path.join(os.environ['TASK_RESULTS_DIR'], f"tile_{tile['y']}_{tile['x']}.rgb"), 'wb') as file:
    file.write(pixels)
if params.get('preview'):
    with open(os.path.join(os.environ['TASK_RESULTS_DIR'], 'preview.png'), 'wb') as file:
        file.write(png(bytes(pixels), size))
print(f"tile {tile['x']},{tile['y']}: {size} x {size} pixels")
