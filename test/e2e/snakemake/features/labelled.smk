rule label:
    output:
        "results/label.txt",
    shell:
        "echo {config[label]} >{output}"
