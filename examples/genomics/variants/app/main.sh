#!/bin/sh
# Merges the aligned reads of all chunks and calls variants.
set -e
cp /reference/genome.fa /tmp/genome.fa
samtools merge --no-PG -f "$OUTPUT_DIR/reads.bam" "$TASK_RESULTS_DIR"/*.bam
samtools index "$OUTPUT_DIR/reads.bam"
bcftools mpileup -f /tmp/genome.fa "$OUTPUT_DIR/reads.bam" 2>/tmp/log | bcftools call -mv --ploidy 1 -Ov -o "$OUTPUT_DIR/variants.vcf" 2>>/tmp/log
samtools coverage "$OUTPUT_DIR/reads.bam" | tee "$OUTPUT_DIR/coverage.tsv"
samtools consensus -a -o "$OUTPUT_DIR/genome.fa" "$OUTPUT_DIR/reads.bam"
