"""Writes and reads Parquet with pyarrow, as an independent check of the engines.

write DIR SEED ROWS   writes the sample tables
read FILE...          prints the schema, metadata and rows of each file as JSON
"""

import datetime
import decimal
import json
import random
import sys
from collections.abc import Callable
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq


def wide_table(seed: int, rows: int) -> pa.Table:
    draw = random.Random(seed)

    def column(kind: pa.DataType, value: Callable[[], object]) -> pa.Array:
        return pa.array([None if draw.random() < 0.1 else value() for _ in range(rows)], kind)

    def nanos() -> int:
        return draw.randrange(-(10**18), 2 * 10**18)

    def word() -> str:
        return draw.choice(["", "007", "NULL", "ü😀", "a\nb"])

    # runs of equal groups start and end anywhere between the database's batches of rows
    groups: list[int] = []
    while len(groups) < rows:
        groups += [draw.randrange(5)] * draw.choice([1, 48, 2000, 2100])
    nested = pa.struct([("at", pa.timestamp("ns", "UTC")), ("x", pa.int8()), ("X", pa.string())])
    columns = {
        "id": pa.array(range(rows)),
        "group": pa.array(groups[:rows], pa.int32()),
        "t": column(pa.timestamp("ns", "Europe/Paris"), nanos),
        "T": column(pa.timestamp("ns"), nanos),
        "ms": column(pa.timestamp("ms", "UTC"), lambda: nanos() // 10**6),
        "local ms": column(pa.timestamp("ms"), lambda: nanos() // 10**6),
        "us": column(pa.timestamp("us", "+05:30"), lambda: nanos() // 1000),
        "took": column(pa.duration("ms"), nanos),
        "clock": column(pa.time32("ms"), lambda: draw.randrange(86_400_000)),
        "fine clock": column(pa.time64("ns"), lambda: draw.randrange(86_400 * 10**9)),
        "day": column(pa.date32(), lambda: draw.randrange(30_000)),
        "kind": column(pa.string(), word).dictionary_encode(),
        "text": column(pa.large_string(), word),
        "bytes": column(pa.binary(), lambda: draw.randbytes(3)),
        "big": column(pa.uint64(), lambda: draw.getrandbits(64)),
        "ratio": column(pa.float32(), draw.random),
        "price": column(pa.decimal128(9, 2), lambda: decimal.Decimal(draw.randrange(10**9)) / 100),
        "nothing": pa.nulls(rows),
        "pair": pa.array([[draw.random(), 1] for _ in range(rows)], pa.list_(pa.float64(), 2)),
        "nested": column(nested, lambda: {"at": nanos(), "x": 1, "X": word()}),
    }
    return pa.table(columns).replace_schema_metadata({"unit": "K"})


def write(directory: Path, seed: int, rows: int) -> None:
    pq.write_table(wide_table(seed, rows), directory / "wide.parquet", row_group_size=3000)
    spark = pa.table({"id": [1, 2], "at": [datetime.datetime(1, 1, 2), datetime.datetime(9999, 12, 31, 1, 2, 3, 4)]})
    pq.write_table(spark, directory / "spark.parquet", use_deprecated_int96_timestamps=True, store_schema=False)
    pq.write_table(pa.table({"id": [1]}), directory / "id.parquet")
    pq.write_table(pa.table({"T": [30], "id": [3], "t": [3]}), directory / "swapped.parquet")
    dated = pa.table({"id": [1], "date": [datetime.datetime(2026, 1, 31, 12, 30)]})
    pq.write_table(dated, directory / "dated.parquet")


def exact(kind: pa.DataType) -> pa.DataType:
    """Python's own types would round nanoseconds."""
    if pa.types.is_struct(kind):
        return pa.struct([field.with_type(exact(field.type)) for field in kind])
    if pa.types.is_temporal(kind):
        return pa.int64() if kind.bit_width == 64 else pa.int32()
    return kind


def read(path: str) -> dict[str, object]:
    table = pq.ParquetFile(path).read()
    columns = [column.cast(exact(column.type)).to_pylist() for column in table.columns]
    return {
        "schema": [f"{field.name}: {field.type}" for field in table.schema],
        "metadata": {key.decode(): value.decode() for key, value in (table.schema.metadata or {}).items()},
        "rows": [[repr(value) for value in row] for row in zip(*columns)],
    }


if sys.argv[1] == "write":
    write(Path(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4]))
else:
    print(json.dumps([read(path) for path in sys.argv[2:]]))
