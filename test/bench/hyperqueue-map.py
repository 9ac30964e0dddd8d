"""Runs a command once per line of standard input on HyperQueue, and prints the seconds from submission to the end."""

import os
import sys
import tempfile
import time

from hyperqueue import Job, LocalCluster

with tempfile.TemporaryDirectory() as state, LocalCluster(state) as cluster:
    cluster.start_worker()
    client = cluster.client()

    def run(commands: list[list[str]]) -> None:
        job = Job()
        for command in commands:
            job.program(command, cwd=os.getcwd(), stdout=None, stderr=None)
        client.wait_for_jobs([client.submit(job)])

    run([["true"]])
    started = time.monotonic()
    run([[*sys.argv[1:], line] for line in sys.stdin.read().splitlines()])
    print(time.monotonic() - started)
