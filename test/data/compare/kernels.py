"""Writes the results of ordinary computations, as this CPU's kernels round them: kernels.py DIR SEEDS.

DIR/honest has each result in several forms. DIR/changed has those in which one value can be told from noise, with one
value changed.
"""

import json
import math
import sys
from pathlib import Path

import numpy as np

root, seeds = Path(sys.argv[1]), int(sys.argv[2])
f32 = np.float32


def descend(loss, x):
    for _ in range(40):
        x = x - 0.3 * np.array([(loss(x + 1e-8 * e) - loss(x)) / 1e-8 for e in np.eye(len(x))])
    return x


def results(g):
    w, x = g.standard_normal((200, 200), dtype=f32) / f32(14), g.standard_normal((200, 4), dtype=f32)
    deep = relu = x
    for _ in range(12):
        deep = np.tanh(w @ deep)
    for _ in range(6):
        relu = np.maximum(w @ relu * f32(1.4), 0)
    e = np.exp(6 * w @ x - (6 * w @ x).max(0))
    softmax = e / e.sum(0)
    a, b = g.standard_normal((200, 200)), g.standard_normal(200)
    s = np.linalg.solve(a, b)
    design = g.standard_normal((400, 60))
    y = design[:, :8] @ np.linspace(0.1, 0.9, 8) + g.standard_normal(400)
    t = np.linalg.lstsq(design, y, rcond=None)[0] / np.sqrt(np.diag(np.linalg.inv(design.T @ design)))
    state = b[:20]
    for _ in range(100):
        state = state + 0.05 * (np.tanh(a[:20, :20] @ state) - state)
    return {
        "product": w @ x,
        "layers": deep,
        "relu": relu,
        "softmax": softmax,
        "widened": (w @ x).astype(float) / 3,
        "lone-loss": (deep.astype(float) ** 2).mean(),
        "scores": np.sort(softmax, axis=0)[-5:, 0],
        "kelvin": f32(288) + deep,
        "sums": np.abs(w * 900) @ np.abs(x),
        "large-sums": np.abs(w[:3] * 400_000) @ np.abs(x[:, 0]),
        "northing": 5.3e6 + 100 * deep.astype(float),
        "filled": np.where(np.arange(200)[:, None] < 120, f32(9.97e36), deep),
        "norms": np.linalg.norm(deep / np.linalg.norm(deep, axis=0), axis=0),
        "solution": s,
        "repeated": np.full(20, (deep.astype(float) ** 2).mean()),
        "residuals": a @ s - b,
        "eigenvalues": np.linalg.eigvalsh(a @ a.T),
        "spectrum": np.abs(np.fft.rfft(a @ np.sin(np.arange(200)))) ** 2,
        "p-values": np.array([math.erfc(abs(v) / math.sqrt(2)) for v in t]),
        "energies": -1523 + np.linalg.eigvalsh(a + a.T)[:30] / 50,
        "dates": 2_460_000 + np.cumsum(np.abs(s)) / 7,
        "lone-energy": -1523 + s.mean(),
        "optimum": descend(lambda v: ((design[:, :12] @ v - y) ** 2).mean(), np.zeros(12)),
        "ode": state,
        "mixed": np.array([2.1e11, 7850, 3.2e8, 6.9e10, 0.3]) * (1 + s[:5] / 99),
        "ids": g.integers(1e7, 9e7, 50).astype(float),
    }


def changed(name, values, g):
    if name.startswith("lone") or name in ("norms", "residuals", "repeated", "large-sums"):
        return None
    values = values.copy()
    real = np.flatnonzero(abs(values) < 1e36)
    if name == "p-values":
        values[values.argmin()] = 2e-5
    elif name == "mixed":
        values[4] = 0.49
    elif name == "ids":
        values[g.choice(real)] += 700
    else:
        values[g.choice(real)] += 0.05 * np.subtract(*np.percentile(values[real], [90, 10]))
    return values


def write(stem, values):
    stem.parent.mkdir(parents=True, exist_ok=True)
    np.save(f"{stem}.npy", values)
    Path(f"{stem}.json").write_text(json.dumps({"values": values.tolist()}))
    Path(f"{stem}.csv").write_text("id,value\n" + "".join(f"{i},{v!s}\n" for i, v in enumerate(values)))
    for form in ("18e", "6e", "6f", "3f", "10g", "4g"):
        Path(f"{stem}.{form}.txt").write_text("".join(f"{v:#.{form}}\n" for v in values.tolist()))


for seed in range(seeds):
    rng = np.random.default_rng(seed)
    for kind, result in results(rng).items():
        flat = np.atleast_1d(result).ravel()
        write(root / "honest" / f"{kind}.{seed}", flat)
        if (other := changed(kind, flat, rng)) is not None:
            write(root / "changed" / f"{kind}.{seed}", other)
