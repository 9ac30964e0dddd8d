"""The caller hides all devices from itself once it has an executor. Its calls must keep theirs."""

import os
import sys

import nightshift

from cuda_driver import answer

with nightshift.Executor(gpus=0.25) as executor:
    os.environ["CUDA_VISIBLE_DEVICES"] = ""
    print(*executor.map(answer, [sys.argv[1]] * 4), sep="\n")
