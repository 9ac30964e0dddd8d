"""Prints the running interpreter and its packages as JSON: see PythonInstallation in model/python-env.ts.

With a directory as its argument, prints the digest of each distribution there, computed from the files themselves.
Needs Python 3.8 and imports none of the packages.
"""

from __future__ import annotations

import base64
import configparser
import contextlib
import csv
import hashlib
import json
import os
import re
import site
import sys
import sysconfig
from pathlib import Path
from typing import Any

IS_CONDA = os.path.isdir(os.path.join(sys.prefix, "conda-meta"))
DEVELOPMENT_EXTRA = re.compile(r"""extra\s*==\s*["'][\w-]*?\b(test|dev|docs?\b|documentation|lint|typ|bench|check)""")
PLATFORM_MARKER = re.compile(r"sys_platform|platform_(system|machine)|os_name")


def read(path: Path) -> str:
    try:
        return path.read_text("utf-8-sig", "surrogateescape")
    except OSError:
        return ""


def list_names(directory: str) -> list[str]:
    try:
        return sorted(os.listdir(directory))
    except OSError:
        return []


def normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def module_name(entry: str) -> str:
    match = re.fullmatch(r"(\w+)(\.py|(\.[\w-]+)?\.so)?", entry)
    return match[1] if match and entry != "__pycache__" else ""


def owned_roots(files: set[str]) -> set[str]:
    """Descends into namespace packages, because distributions share them."""
    roots = set()
    for file in files:
        root, *rest = file.split("/")
        if root in ("", "..") or "__pycache__" in file:
            continue
        while rest and "." not in root and f"{root}/__init__.py" not in files:
            root += "/" + rest.pop(0)
        roots.add(root)
    return roots


def requirements(info: Path, declared: list[str]) -> list[dict[str, Any]]:
    lines, marker = list(declared), ""
    for line in read(info / "requires.txt").splitlines():
        if line.startswith("["):
            marker = f"; extra == '{line[1:-1]}'"
        elif line:
            lines.append(line + marker)
    return [
        {"name": normalize(re.split(r"[^\w.-]", line)[0]), "isPlatformSpecific": bool(PLATFORM_MARKER.search(line))}
        for line in lines
        if not DEVELOPMENT_EXTRA.search(line)
    ]


def hook_targets(directory: Path, roots: set[str]) -> list[str]:
    text = "".join(read(directory / root) for root in roots if root.endswith(".py"))
    paths = {path for _, path in re.findall(r"""(["'])(/[^/"'].*?)\1""", text)}
    return sorted(path for path in paths if os.path.exists(path) or os.path.exists(path + ".py"))


def read_record(info: Path) -> dict[str, str]:
    return {row[0]: row[1] for row in csv.reader(read(info / "RECORD").splitlines()) if len(row) > 1}


def contents_digest(record: dict[str, str]) -> str:
    """Leaves out what installers generate or relocate: metadata, scripts and bytecode caches."""
    generated = re.compile(r"(\.\.)?/|bin/|[^/]+\.dist-info/|(.*/)?__pycache__/")
    files = sorted(item for item in record.items() if not generated.match(item[0]))
    return hashlib.sha256(json.dumps(files).encode()).hexdigest()


def file_hash(path: Path) -> str:
    digest = hashlib.sha256()
    with path.open("rb") as file:
        while block := file.read(1 << 20):
            digest.update(block)
    return "sha256=" + base64.urlsafe_b64encode(digest.digest()).decode().rstrip("=")


def actual_contents(directory: Path) -> dict[str, str]:
    """A wheel's RECORD proves nothing about an untrusted wheel. The key "" lists code that no RECORD admits to."""
    digests = {}
    unlisted = {str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file()}
    for info in directory.glob("*.dist-info"):
        files = [file for file in read_record(info) if (directory / file).is_file()]
        unlisted -= set(files)
        record = {file: file_hash(directory / file) for file in files}
        digests[normalize(info.name.split("-")[0])] = contents_digest(record)
    unlisted = {file for file in unlisted if not re.match(r"_virtualenv\.|\.lock$|[^/]+\.dist-info/", file)}
    return {**digests, "": ", ".join(sorted(unlisted))}


def distribution(info: Path) -> dict[str, Any] | None:
    headers = (read(info / "METADATA") or read(info / "PKG-INFO") or read(info)).partition("\n\n")[0]
    names, versions, requires = (
        re.findall(rf"^{field}: *(.*\S)", headers, re.M) for field in ("Name", "Version", "Requires-Dist")
    )
    if not names or not versions:
        return None
    directory = info.parent
    record = read_record(info)
    roots = owned_roots(set(record))
    if not roots:
        top_level = read(info / "top_level.txt").split() or [normalize(names[0]).replace("-", "_")]
        roots = {entry for entry in list_names(str(directory)) if module_name(entry) in top_level}
    installer = read(info / "INSTALLER").strip()
    is_system = str(info).startswith("/usr/lib") or installer == "conda" or (IS_CONDA and not installer)
    direct_url = read(info / "direct_url.json")
    if re.search(r'"editable":\s*true', direct_url):
        origin = "editable"
    else:
        # conda's direct_url.json names its build directory. An egg does not say where it came from.
        origin = "direct" if not is_system and (direct_url or info.suffix == ".egg-info") else "index"
    hashes = sorted(item for item in record.items() if item[0].endswith(".py") and item[0][0] not in "./")
    wheel = read(info / "WHEEL")
    is_pure = not is_system and "-none-any" in wheel
    scripts = [file for file in record if re.fullmatch(r"(\.\.)?/(.*/)?bin/[^/]+", file)]
    return {
        "name": normalize(names[0]),
        "version": versions[0],
        "origin": origin,
        "isSystem": is_system,
        "digest": hashlib.sha256(json.dumps(hashes).encode()).hexdigest() if is_pure else "",
        "contents": contents_digest(record) if record and not is_system else "",
        "wheelPlatform": ".".join(sorted(set(re.findall(r"^Tag: *\S+-(\S+)", wheel, re.M)))),
        "fileCount": sum("__pycache__" not in file for file in record),
        "site": str(directory),
        "roots": sorted(roots | {info.name}),
        "scripts": [os.path.normpath(directory / file) for file in scripts],
        "modules": sorted({module_name(root.split("/")[0]) for root in roots} - {""}),
        "requires": requirements(info, requires),
        "sources": hook_targets(directory, roots) if origin == "editable" else [],
    }


def packages_in(directory: str) -> list[dict[str, Any]]:
    entries = list_names(directory)
    infos = [Path(directory, entry) for entry in entries if re.fullmatch(r"\w.*\.(dist|egg)-info", entry)]
    packages = [package for package in map(distribution, infos) if package]
    owned = {"", "_virtualenv", "bin"}.union(*(package["modules"] for package in packages))
    return packages + [
        {
            "name": f"./{entry}",
            "version": "",
            "origin": "unowned",
            "isSystem": IS_CONDA or directory.startswith("/usr/lib"),
            "digest": "",
            "contents": "",
            "wheelPlatform": "",
            "fileCount": 0,
            "site": directory,
            "roots": [entry],
            "scripts": [],
            "modules": [module_name(entry)],
            "requires": [],
            "sources": [],
        }
        for entry in entries
        if module_name(entry) not in owned
    ]


def pip_options() -> dict[str, str]:
    named = os.environ.get("PIP_CONFIG_FILE", "")
    user = os.environ.get("XDG_CONFIG_HOME") or "~/.config"
    files = [f"{directory}/pip.conf" for directory in ("/etc", "~/.pip", f"{user}/pip", sys.prefix)]
    config = configparser.RawConfigParser(strict=False)
    for file in [] if named == os.devnull else [*files, named]:
        with contextlib.suppress(configparser.Error):
            config.read_string(read(Path(os.path.expanduser(file))))
    items = [item for section in ("global", "install") if section in config for item in config.items(section)]
    items += [(name[4:], value) for name, value in os.environ.items() if name.startswith("PIP_")]
    return {normalize(name): value for name, value in items}


def installation() -> dict[str, Any]:
    stdlib = os.path.dirname(os.__file__)
    own = (stdlib, os.path.dirname(os.path.realpath(__file__)))
    paths = [path for path in sys.path if path not in own and os.path.exists(path) and not path.endswith("lib-dynload")]
    standard = [*site.getsitepackages(), site.getusersitepackages()]
    sites = [
        path
        for path in paths
        if path in standard or (path != os.getcwd() and any(name.endswith(".dist-info") for name in list_names(path)))
    ]
    packages: dict[str, dict[str, Any]] = {}
    for directory in sites:
        for package in packages_in(directory):
            packages.setdefault(package["name"], package)
    threading = "t" if sysconfig.get_config_var("Py_GIL_DISABLED") else ""
    base = os.path.join(sys.base_prefix, "bin", os.path.basename(stdlib))
    return {
        "interpreter": f"{sys.implementation.name}-{sys.version_info[0]}.{sys.version_info[1]}{threading}",
        "platform": f"{sys.platform}-{os.uname().machine}",
        "executable": sys.executable,
        "prefix": sys.prefix,
        "baseExecutable": os.path.realpath(base if os.path.exists(base) else sys.executable),
        "basePrefix": sys.base_prefix,
        "isEnvironment": IS_CONDA or sys.prefix != sys.base_prefix,
        "venvSite": f"lib/{os.path.basename(stdlib)}/site-packages",
        "paths": [path for path in paths if path not in sites],
        "packages": list(packages.values()),
        "pipOptions": pip_options(),
    }


if __name__ == "__main__":
    # on a line of its own, because sitecustomize may have printed something
    print("\n" + json.dumps(actual_contents(Path(sys.argv[1])) if len(sys.argv) > 1 else installation()))
