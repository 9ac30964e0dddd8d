# Creates a Python project with a venv, a local package, a config file, and data and a tool outside of it.
mkdir -p mylib results ~/bin ~/ref ~/scratch/data
ln -s ~/scratch/data data
chmod 2775 .
printf '1\n2\n' >data/s1.csv
printf '3\n4\n' >data/s2.csv
echo ACGT >~/ref/genome.txt
echo 'scale: 10' >config.yaml

python3 -m venv --without-pip .venv
# a namespace package that only the venv has
site=$(echo .venv/lib/python*/site-packages)
mkdir -p "$site/lab/numeric"
echo 'total = sum' >"$site/lab/numeric/__init__.py"

touch mylib/__init__.py
echo 'def sq(x): return x * x' >mylib/stats.py
echo 'def load(path): return [int(line) for line in open(path)]' >helpers.py
cat >analyse.py <<'PY'
"""Computes a score
from the measurements of one sample."""
import json, pathlib, sys
import helpers
from lab.numeric import total
from mylib.stats import sq

sample = pathlib.Path(sys.argv[1])
scale = int(open("config.yaml").read().split(":")[1])
score = scale * total(map(sq, helpers.load(sample)))
pathlib.Path(f"results/{sample.stem}.json").write_text(json.dumps(score))
print(sample.stem, score)
PY
printf '#!/bin/sh\npython3 analyse.py "$1"\ncat ~/ref/genome.txt\n' >~/bin/analyse
chmod +x ~/bin/analyse
