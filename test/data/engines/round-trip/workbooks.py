"""Writes seeded workbooks with openpyxl and XlsxWriter, and prints as JSON what calamine reads in each.

Arguments: DIR SEED COUNT
"""

import datetime as dt
import json
import random
import sys
from pathlib import Path

import openpyxl
import openpyxl.chart
import openpyxl.utils.datetime
import xlsxwriter
from python_calamine import CalamineWorkbook

Cell = tuple[object, str]
Rows = list[list[Cell]]

DATES = ["yyyy-mm-dd", "mmddyy", "mm-dd-yy", "d-mmm", '[$-407]dddd", "d\\. mmmm yyyy;@', 'yyyy"年"m"月"d"日"']
NUMBERS = ["General", "0.00", '0.0" days"', "#,##0 \\m;[Red]-#,##0 \\m", "0.00E+00", "0%", "[$USD] 0_)"]
WORDS = ["a", "ü", "😀", " ", ",", '"', "\n", "<b>", "&amp;", "007", "\t"]


def cell(draw: random.Random) -> Cell:
    moment = dt.datetime(1905, 1, 1) + dt.timedelta(seconds=draw.randrange(6 * 10**9))
    choices: list[Cell] = [
        (None, "General"),
        (draw.random() < 0.5, "General"),
        ("x" + "".join(draw.choices(WORDS, k=3)), "General"),
        (draw.randrange(-(10**12), 10**12), draw.choice(NUMBERS)),
        (round(draw.uniform(1, 1000), 4), draw.choice(NUMBERS)),
        (moment.date(), draw.choice(DATES)),
        (moment, draw.choice(["yyyy-mm-dd hh:mm:ss", "m/d/yy h:mm"])),
        (moment.time(), draw.choice(["h:mm", "hh:mm:ss AM/PM", "mm:ss"])),
        (dt.timedelta(seconds=draw.randrange(1, 10**6)), draw.choice(["[h]:mm:ss", "[hh]:mm", "[mm]:ss"])),
    ]
    return draw.choice(choices)


def with_openpyxl(path: Path, rows: Rows, is_1904: bool, is_variant: bool) -> None:
    book = openpyxl.Workbook(iso_dates=is_variant)
    if is_1904:
        book.epoch = openpyxl.utils.datetime.CALENDAR_MAC_1904
    sheet = book.create_sheet("data")
    for y, row in enumerate(rows, 1):
        for x, (value, code) in enumerate(row, 1):
            sheet.cell(y, x, value).number_format = code
    chart = openpyxl.chart.BarChart()
    chart.add_data(openpyxl.chart.Reference(sheet, 1, 1, 1, 3))
    book.create_chartsheet("chart", 0).add_chart(chart)
    book.save(path)


def with_xlsxwriter(path: Path, rows: Rows, is_1904: bool, is_variant: bool) -> None:
    # in constant memory, strings are written inline instead of shared
    with xlsxwriter.Workbook(path, {"date_1904": is_1904, "constant_memory": is_variant}) as book:
        sheet = book.add_worksheet("data")
        formats = {code: book.add_format({"num_format": code}) for code in sorted({c for row in rows for _, c in row})}
        for y, row in enumerate(rows):
            for x, (value, code) in enumerate(row):
                sheet.write(y, x, value, formats[code])


def text(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, dt.timedelta):
        seconds = round(value.total_seconds())
        return f"{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}"
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    return str(value).removesuffix(" 00:00:00")


def main(directory: Path, seed: int, count: int) -> None:
    draw = random.Random(seed)
    read = {}
    for i in range(count):
        header: list[Cell] = [(name, "General") for name in "abcde"]
        rows = [header] + [[(y, "0"), *(cell(draw) for _ in range(4))] for y in range(10_000 if i == 1 else 100)]
        path = directory / f"{i}.xlsx"
        (with_openpyxl, with_xlsxwriter)[i % 2](path, rows, bool(i & 2), bool(i & 4))
        found = CalamineWorkbook.from_path(path).get_sheet_by_name("data").to_python()
        read[path.name] = [[text(value) for value in row] for row in found]
    print(json.dumps(read))


main(Path(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3]))
