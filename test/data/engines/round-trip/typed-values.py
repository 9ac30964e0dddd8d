"""Writes tables whose values have types into the directory that is the only argument."""

import datetime
import decimal
import math
import os
import sys

import pyarrow as pa
import pyarrow.parquet as pq
import xlsxwriter

SHEETS: dict[str, list[list[object]]] = {
    "mixed": [["k", "v"], ["a", 1.125], ["a", 3.375], ["a", "2,5"]],
    "numbers": [["k", "v"], ["a", 1.125], ["a", 3.375]],
    "texts": [["k", "v"], ["a", "1.125"], ["a", "2,5"]],
    "tags": [["id", "tags; other; more"], [2, "a; b; c"], [1, "d; e; f"]],
    "formulas": [["a", "b", "c"], [3, 0, "=A2+B2"]],
}

os.chdir(sys.argv[1])
for name, rows in SHEETS.items():
    with xlsxwriter.Workbook(f"{name}.xlsx") as workbook:
        sheet = workbook.add_worksheet()
        for number, row in enumerate(rows):
            sheet.write_row(number, 0, row)

special = {"id": 1, "x": math.nan, "list": [-math.inf, 1.5], "text": 'NaN "NaN"', "took": datetime.timedelta(hours=1)}
pq.write_table(pa.Table.from_pylist([special]), "special.parquet")
split = pa.table({"id": [2, 1], "price": [decimal.Decimal("2.5"), decimal.Decimal("1.5")]})
pq.write_table(split, "split.parquet", use_dictionary=False, use_byte_stream_split=True)
