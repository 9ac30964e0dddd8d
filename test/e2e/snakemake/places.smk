import os, uuid

RUN = uuid.uuid4().hex if "random" in config else "fixed"


rule elsewhere:
    shell:
        "echo x | tee -a ~/one/x ~/'t wo'/x >>~/.cache/tool/x"


rule temporary:
    output:
        "temporary.txt",
    resources:
        tmpdir=os.path.expanduser("~/scratch"),
    shell:
        "mktemp >{output}"


rule shadowed:
    output:
        "shadowed.txt",
    shadow:
        "minimal"
    shell:
        "pwd >{output}"


rule cached:
    output:
        "cached-{n}.txt",
    params:
        n="{n}",
    cache: True
    shell:
        "echo {params.n} >{output}"


rule timed:
    output:
        "timed-{name}.txt",
    benchmark:
        "timed-{name}.tsv"
    shell:
        "echo {wildcards.name} >{output} # {RUN}"
