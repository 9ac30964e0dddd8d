"""Writes files with each kind of content that a format can hold: contents.py DIR.

DIR/FORMAT/KIND/0/a.EXT and DIR/FORMAT/KIND/1/a.EXT differ only in that content.
"""

import os
import sqlite3
import subprocess
import sys
import zipfile
from pathlib import Path

import h5py
import netCDF4
import nibabel
import numpy as np
import openpyxl
import scipy.io
import scipy.sparse
import tifffile
from astropy.io import fits

root = Path(sys.argv[1])


def variants(form, kinds):
    for kind, make in kinds.items():
        for n in 0, 1:
            (root / form / kind / str(n)).mkdir(parents=True)
            os.chdir(root / form / kind / str(n))
            yield make, n


def long(n):
    """Libraries abbreviate the middle of a long array."""
    values = np.arange(2000) / 7
    values[1000] += n
    return values


ARRAYS = {
    "floats": long,
    "integers": lambda n: np.array([2**60, 2**60 + n]),
    "bytes": lambda n: np.array([b"ab", b"\xff%d" % n]),
    "complex": lambda n: long(n) * 1j,
    "booleans": lambda n: np.array([True, n == 1]),
    "records": lambda n: np.array([(1, 2.5), (3, 4.5 + n)], [("a", "i4"), ("b", "f8")]),
}


def ragged(file, n):
    file.create_dataset("r", (2,), h5py.vlen_dtype("f8"))[1] = long(n)


def scales(file, n):
    file["x"].make_scale()
    file["y"].make_scale()
    file.create_dataset("v", (1,)).dims[0].attach_scale(file["xy"[n]])


for make, n in variants(
    "hdf5",
    {
        **{kind: lambda f, n, of=of: f.create_dataset("g/h/v", data=of(n)) for kind, of in ARRAYS.items()},
        "text": lambda f, n: f.update(v=f"é{n}", empty=h5py.Empty("f")),
        "root attribute": lambda f, n: f.attrs.update(a=long(n)),
        "group attribute": lambda f, n: f.create_group("g").attrs.update(a=n),
        "dataset attribute": lambda f, n: f["x"].attrs.update(a=str(n)),
        "soft link": lambda f, n: f.update({"g/v": h5py.SoftLink("/" + "xy"[n])}),
        "external link": lambda f, n: f.update(v=h5py.ExternalLink(f"{n}.h5", "/")),
        "name": lambda f, n: f.create_group(f"g{n}"),
        "ragged": ragged,
        "references": scales,
    },
):
    with h5py.File("a.h5", "w") as file:
        file["x"], file["y"] = [1.5], [2.5]
        make(file, n)


def variable(group, values, kind=None, **options):
    group.createDimension("n", len(values))
    made = group.createVariable("v", kind or values.dtype, "n", **options)
    made[:] = values
    return made


def rows(group, n):
    group.createDimension("a", 2)
    group.createDimension("b", 9)
    group.createVariable("v", "S1", ("a", "b"))[:] = np.array([list("New Sun a"), list(f"New Sun {n}")], "S1")


for make, n in variants(
    "netcdf",
    {
        "floats": lambda f, n: variable(f, long(n)),
        "integers": lambda f, n: variable(f, ARRAYS["integers"](n)),
        "text": lambda f, n: variable(f, np.array(["a", str(n)], object), str),
        "text like a date": lambda f, n: rows(f.createGroup("g"), n),
        "records": lambda f, n: variable(f, v := ARRAYS["records"](n), f.createCompoundType(v.dtype, "t")),
        "missing values": lambda f, n: variable(f, np.ma.array([1.5, 2.5], mask=[0, n])),
        "groups": lambda f, n: variable(f.createGroup("g/h"), long(n)),
        "group attribute": lambda f, n: f.createGroup("g").setncattr("a", n),
        "variable attribute": lambda f, n: variable(f, long(0)).setncattr("units", str(n)),
    },
):
    with netCDF4.Dataset("a.nc", "w") as file:
        make(file, n)


def table(form, values, kind=fits.BinTableHDU):
    return kind.from_columns([fits.Column("c", form, array=values)])


for make, n in variants(
    "fits",
    {
        "image": lambda n: fits.ImageHDU(long(n)),
        "compressed image": lambda n: fits.CompImageHDU(np.eye(9, dtype="i4") * n),
        "header": lambda n: fits.ImageHDU(header=fits.Header({"GAIN": n, "EMPTY": None})),
        "text": lambda n: table("3A", ["a", str(n)]),
        "complex": lambda n: table("M", long(n) * 1j),
        "ragged": lambda n: table("PD()", [long(n), [1.0]]),
        "ascii table": lambda n: table("E15.7", long(n), fits.TableHDU),
    },
):
    fits.HDUList([fits.PrimaryHDU(), make(n)]).writeto("a.fits")

for make, n in variants(
    "matlab",
    {
        **{kind: of for kind, of in ARRAYS.items() if kind != "bytes"},
        "text": str,
        "sparse": lambda n: scipy.sparse.diags(long(n)).tocsc(),
        "sparse positions": lambda n: scipy.sparse.csc_matrix(np.diag(np.arange(200) != 100 + n) * 1.0),
        "sparse in a struct": lambda n: {"m": scipy.sparse.diags(long(n)).tocsc()},
        "cells": lambda n: np.array(["a", long(n)], object),
        "matrix of structs": lambda n: np.array([[(1,), (2,)], [(3,), (long(n),)]], [("a", object)]),
    },
):
    scipy.io.savemat("a.mat", {"v": make(n)})

for make, n in variants(
    "nifti",
    {
        "voxels": lambda n: (long(n).reshape(2, 10, 10, 10), np.eye(4)),
        "affine": lambda n: (np.ones((2, 2, 2)), np.diag([1, 1, 1 + n, 1])),
    },
):
    nibabel.save(nibabel.Nifti1Image(*make(n)), "a.nii")

for make, n in variants(
    "tiff",
    {
        "pages": lambda n: [(long(n).reshape(5, 20, 20), {})],
        "series": lambda n: [(np.eye(8), {}), (np.eye(5) * n, {})],
        "levels": lambda n: [(np.eye(64), {"subifds": 1}), (np.eye(32) * n, {"subfiletype": 1})],
    },
):
    with tifffile.TiffWriter("a.tif") as file:
        for pixels, options in make(n):
            file.write(pixels, **options)

for make, n in variants(
    "xlsx",
    {
        "number": lambda n: (n + 0.5, 2),
        "text": lambda n: (f"a{n}", 2),
        "number or text": lambda n: ([1, "1"][n], 2),
        "formula": lambda n: (f"=1+{n}", 2),
        "result of a formula": lambda n: ("=1+1", 2 + n),
    },
):
    cell, result = make(n)
    book = openpyxl.Workbook()
    book.create_sheet("second")["B2"] = cell
    book.save("plain")
    # openpyxl stores no results
    with zipfile.ZipFile("plain") as plain, zipfile.ZipFile("a.xlsx", "w") as file:
        for name in plain.namelist():
            text = plain.read(name).replace(b"<v />", b"<v></v>").replace(b"<v/>", b"<v></v>")
            file.writestr(name, text.replace(b"<v></v>", b"<v>%d</v>" % result))
    os.remove("plain")

for script, n in variants(
    "sqlite",
    {
        "WAL mode": "pragma journal_mode=wal; create table t as select 0.5 + ?",
        "integer": "create table t as select 1152921504606846976 + ?",
        "text": "create table t as select 'a' || char(10) || ?",
        "blob": "create table t as select x'000?'",
        "null": "create table t as select nullif(?, 0)",
        "view": "create view v as select ?",
        "without rowid": "create table t (a primary key) without rowid; insert into t values (?)",
        "full text": "create virtual table t using fts5(a); insert into t values ('word?')",
    },
):
    db = sqlite3.connect("a #1?.db")
    db.executescript(script.replace("?", str(n)))
    db.close()

saves = [
    f'n = {n}; saveRDS({value}, "{os.getcwd()}/a.rds")'
    for value, n in variants(
        "rds",
        {
            "doubles": "c(1:999 / 7, n, 1:999)",
            "integers": "c(1:999, as.integer(n), 1:999)",
            "text": 'c("a", n)',
            "factor": 'factor(c("a", "b"))[c(1, 1 + n)]',
            "complex": "complex(imaginary = n)",
            "raw": "as.raw(n)",
            "missing": "c(1.5, c(NA, 2)[1 + n])",
            "nesting": "list(list(list(1), 2), list(list(1, 2)))[[1 + n]]",
            "attribute": "structure(1, a = n)",
            "name of an attribute": 'list(structure(1, a = 1), structure(1, b = 1))[[1 + n]]',
            "formula": "call('~', quote(y), n)",
            "slot": 'setClass("A", representation(a = "numeric"))(a = n)',
            "S4 text": 'setClass("B", contains = "character")(as.character(n))',
        },
    )
]
subprocess.run(["Rscript", "-"], input="\n".join(saves), text=True, check=True)
