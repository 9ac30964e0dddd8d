#!/bin/sh
cp "$TASK_DIR/data.bin" "$TASK_RESULTS_DIR/copy.mp4"
