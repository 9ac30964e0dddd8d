import csv
import sys

csv.writer(sys.stdout, lineterminator="\n").writerows(csv.reader(sys.stdin))
