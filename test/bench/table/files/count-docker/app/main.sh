#!/bin/sh
wc -l <"$TASK_DIR/data.bin" >"$TASK_RESULTS_DIR/lines"
