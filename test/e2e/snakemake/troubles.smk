rule broken:
    output:
        "broken.txt",
    log:
        "broken.log",
    shell:
        "echo half >{output}; echo the reference is missing >{log}; exit 7"


rule second_attempt:
    output:
        "attempt.txt",
    log:
        "attempt.log",
    retries: 1
    resources:
        attempt=lambda wildcards, attempt: attempt,
    shell:
        "echo {resources.attempt} | tee {output} >{log}; test {resources.attempt} = 2"


rule greedy:
    output:
        "greedy.txt",
    log:
        "logs/greedy.log",
    resources:
        mem_mb=550,
    shell:
        "echo reached step $((1 + 1)) | tee {output} >{log}; "
        "head -c 700M /dev/zero | python -c 'import sys, time; kept = sys.stdin.buffer.read(); time.sleep(600)'"


rule on_gpu:
    output:
        "gpu.txt",
    resources:
        gpu=1,
    shell:
        "touch {output}"


rule endless:
    output:
        "endless.txt",
    shell:
        "touch {output}; exec sleep 987654"


rule where:
    output:
        "where-{n}.txt",
    shell:
        "sleep 1; cat ~/marker >{output}"
