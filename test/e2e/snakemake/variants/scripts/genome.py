import random
import textwrap

generator = random.Random(1)
with open(snakemake.output[0], "w") as fasta:
    for name in ["chr1", "chr2"]:
        bases = "".join(generator.choices("ACGT", k=20_000))
        print(f">{name}", *textwrap.wrap(bases, 60), sep="\n", file=fasta)
