rule all:
    input:
        expand("out/{n}.txt", n=range(40)),


# Takes 2 s of CPU time, so that a slot more than there are cores gains nothing.
rule work:
    output:
        "out/{n}.txt",
    shell:
        "perl -e '1 while (times)[0] + (times)[1] < 2; print {wildcards.n}' >{output}"
