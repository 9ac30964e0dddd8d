"""Simulates a year of an emergency room. A chunk gives the number of doctors and the random seed."""
import csv
import heapq
import json
import os
import pickle
import random

ARRIVAL, TREATMENT = 12, 30  # minutes between two patients, and with a doctor, on average
SAVE_EVERY = 20_000  # patients

with open(os.path.join(os.environ["TASK_DIR"], "data.bin"), encoding="utf-8") as file:
    plan = json.load(file)
days = json.loads(os.environ["APP_PARAMS"]).get("days", 365)

draw = random.Random(plan["seed"])
free = [0.0] * plan["doctors"]  # when each doctor has time again, the first one in front
now, waits = 0.0, []

# An interrupted task continues from its checkpoint. That includes the generator, so the result is the same.
directory = os.environ.get("CHECKPOINT_DIR")
checkpoint = os.path.join(directory, "state.pickle") if directory else None
if checkpoint and os.path.exists(checkpoint):
    with open(checkpoint, "rb") as saved:
        draw, free, now, waits = pickle.load(saved)

while (now := now + draw.expovariate(1 / ARRIVAL)) < days * 1440:
    start = max(now, free[0])
    heapq.heapreplace(free, start + draw.expovariate(1 / TREATMENT))
    waits.append(start - now)
    if checkpoint and len(waits) % SAVE_EVERY == 0:
        with open(checkpoint + ".new", "wb") as saving:
            pickle.dump((draw, free, now, waits), saving)
        os.replace(checkpoint + ".new", checkpoint)

waits.sort()
result = {
    **plan,
    "patients": len(waits),
    "mean_wait": round(sum(waits) / len(waits), 3),
    "wait_of_1_in_20": round(waits[int(len(waits) * 0.95)], 3),
}
with open(os.path.join(os.environ["TASK_RESULTS_DIR"], "year.csv"), "w", newline="", encoding="utf-8") as file:
    table = csv.DictWriter(file, result)
    table.writeheader()
    table.writerow(result)
print(result)
