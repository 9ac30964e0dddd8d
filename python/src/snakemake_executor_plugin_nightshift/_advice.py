"""Nightshift's remedies name flags of `nightshift map`. A workflow has other means, or none."""

import re

_EQUIVALENTS = {
    "--write": "--nightshift-write",
    "--memory": "mem_mb",
    "--basefile or NIGHTSHIFT_BASEFILES": "the rule's input or NIGHTSHIFT_BASEFILES",
    "--basefile": "the rule's input",
    "{#}": "a wildcard",
}
_TERM = re.compile(rf"(?<![\w-])({'|'.join(map(re.escape, _EQUIVALENTS))})(?![\w-])")
_ONLY_OF_MAP = re.compile(r"(?<![\w-])--(in-place|checkpoint|overwrite|resume|timeout|isolated)")
_CLAUSE_START = re.compile(r"(?=; |,? or )")


def for_snakemake(message: str) -> str:
    """Renames what has an equivalent, and leaves out the remedies that have none."""
    cause, *remedies = _CLAUSE_START.split(_TERM.sub(lambda match: _EQUIVALENTS[match[0]], message))
    return (cause + "".join(remedy for remedy in remedies if not _ONLY_OF_MAP.search(remedy))).rstrip(",;")
