# Alerts for a coordinator that Prometheus scrapes as the job "nightshift". See docs/operators.md.
groups:
  - name: nightshift
    rules:
      - alert: NightshiftDown
        expr: up{job="nightshift"} == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: 'The coordinator {{ $labels.instance }} does not answer.'
      - alert: NightshiftBroken
        expr: nightshift_coordinator_problem == 2
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.code }} on {{ $labels.instance }}; "nightshift status" has the remedy.'
      - alert: NightshiftWarning
        expr: nightshift_coordinator_problem == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.code }} on {{ $labels.instance }}; "nightshift status" has the remedy.'
