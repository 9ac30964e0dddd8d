"""Writes one result in formats that the comparator has no reader for, with their usual libraries: formats.py DIR.

DIR/noise differs from DIR/base in the last bits and in its dates. DIR/changed also has one other value.
"""

import bz2
import datetime
import gzip
import lzma
import os
import sqlite3
import subprocess
import sys
from pathlib import Path

import h5py
import netCDF4
import nibabel
import numpy as np
import openpyxl
import scipy.io
import tifffile
from astropy.io import fits

R = """
x = scan("values.txt", quiet = TRUE)
saveRDS(list(table = data.frame(id = seq_along(x), x = x), day = as.Date("2026-01-01"), name = "a"), "a.rds")
pdf("a.pdf"); plot(round(x[1:20], 3)); invisible(dev.off())
"""

for day, version in enumerate(["base", "noise", "changed"], 1):
    (Path(sys.argv[1]) / version).mkdir()
    os.chdir(Path(sys.argv[1]) / version)
    values = np.random.default_rng(0).standard_normal(3000)
    days = 2_460_000 + np.arange(3000) / 97
    if version != "base":
        values *= 1 + 1e-13 * np.random.default_rng(day).standard_normal(3000)
    if version == "changed":
        values[7] += 0.5
    date = datetime.datetime(2026, 1, day, 10, day)

    with h5py.File("a.h5", "w") as file:
        file["days"], file["run/values"] = days, values.reshape(30, 100)
        file["run/values"].attrs["unit"] = "m"
    for name, form in ("a.nc", "NETCDF4"), ("classic.nc", "NETCDF3_CLASSIC"):
        with netCDF4.Dataset(name, "w", format=form) as file:
            file.history = f"{date.ctime()}: model\n{date.ctime()}: setup"
            file.createDimension("t", 3000)
            file.createVariable("days", "f8", "t")[:] = days
            file.createVariable("values", "f8", "t")[:] = values
    table = fits.BinTableHDU.from_columns([fits.Column("days", "D", array=days)])
    header = fits.Header({"DATE": date.isoformat()})
    fits.HDUList([fits.PrimaryHDU(values.reshape(30, 100), header), table]).writeto("a.fits", checksum=True)
    scipy.io.savemat("a.mat", {"days": days, "run": {"values": values}})
    nibabel.save(nibabel.Nifti1Image(values.reshape(3, 10, 100), np.eye(4)), "a.nii.gz")
    tifffile.imwrite("a.tif", values.reshape(2, 15, 100))
    book = openpyxl.Workbook()
    book.properties.created = date
    for row in zip(days[:50], values):
        book.active.append(row)
    book.save("a.xlsx")
    with sqlite3.connect("a.db") as db:
        db.execute("create table t (id, value)")
        db.executemany("insert into t values (?, ?)", enumerate(values.tolist()))
    db.close()

    rows = "".join(f"{i}\t{value!r}\n" for i, value in enumerate(values.tolist()))
    Path("a.tsv.xz").write_bytes(lzma.compress(rows.encode()))
    Path("a.tsv.bz2").write_bytes(bz2.compress(rows.encode()))
    subprocess.run(["zstd", "-qo", "a.tsv.zst"], input=rows.encode(), check=True)
    variants = f"##fileformat=VCFv4.2\n##fileDate={date:%Y%m%d}\n#CHROM\tQUAL\n{rows}"
    Path("a.vcf").write_text(variants)
    Path("a.vcf.gz").write_bytes(gzip.compress(variants.encode()))
    # grep takes a file with Latin-1 for binary
    Path("a.tbl").write_bytes(f"# target\nÅ\n{rows}# Date: {date.ctime()}\n# [ok]\n".encode("latin-1"))
    Path("summary.txt").write_text(f"Date: {date:%a, %d %b %Y}\nTime: {date:%X}\n{rows}")

    np.savetxt("values.txt", values)
    subprocess.run(["Rscript", "-e", R], check=True)
    os.remove("values.txt")
    # R's clock may not have ticked
    pdf = Path("a.pdf").read_bytes()
    Path("a.pdf").write_bytes(pdf.replace(b"Date (D:2", b"Date (D:%d" % day))
