"""Aggregates one chunk of an access log (Apache and nginx, common or combined format)."""
import collections
import datetime
import json
import os
import re

LINE = re.compile(r'(\S+) \S+ \S+ \[([^\]]+)\] "(?:(\S+) (\S+)[^"]*|[^"]*)" (\d{3}) (\d+|-)')

hours, statuses, pages, visitors, errors = (collections.Counter() for _ in range(5))
lines = unread = sent = 0
with open(os.path.join(os.environ["TASK_DIR"], "data.bin"), encoding="utf-8", errors="replace") as log:
    for line in log:
        lines += 1
        match = LINE.match(line)
        if match is None:
            unread += 1
            continue
        host, when, method, path, status, size = match.groups()
        time = datetime.datetime.strptime(when, "%d/%b/%Y:%H:%M:%S %z").astimezone(datetime.timezone.utc)
        hours[time.strftime("%Y-%m-%d %H:00")] += 1
        statuses[status] += 1
        pages[(path or "").split("?")[0]] += 1
        visitors[host] += 1
        sent += 0 if size == "-" else int(size)
        if status >= "400":
            errors[f"{status} {path}"] += 1

report = {
    "lines": lines,
    "unread": unread,
    "bytes": sent,
    "hours": hours,
    "statuses": statuses,
    "pages": pages,
    "visitors": visitors,
    "errors": errors,
}
with open(os.path.join(os.environ["TASK_RESULTS_DIR"], "report.json"), "w", encoding="utf-8") as file:
    json.dump(report, file, sort_keys=True)
print(lines, "lines,", len(visitors), "visitors,", sum(errors.values()), "errors")
