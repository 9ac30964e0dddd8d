{{- $name := include "nightshift.name" . }}
{{- $workers := .Values.workers }}
{{- if .Values.keda.enabled }}
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: {{ $name }}
spec:
  secretTargetRef:
    - { parameter: token, name: {{ include "nightshift.secret" . }}, key: metrics-key }
---
# Jobs end by themselves when idle, whereas scaling a Deployment down would kill busy workers.
apiVersion: keda.sh/v1alpha1
kind: ScaledJob
metadata:
  name: {{ $name }}-worker
spec:
  pollingInterval: {{ .Values.keda.pollingSeconds }}
  maxReplicaCount: {{ .Values.keda.maxWorkers }}
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 5
  rollout: { strategy: gradual }
  triggers:
    - type: metrics-api
      authenticationRef: { name: {{ $name }} }
      metadata:
        {{- /* A worker keeps 256 MiB, at most a quarter, for itself. */}}
        {{- $memory := sub $workers.memoryMiB (min 256 (div $workers.memoryMiB 4)) }}
        {{- $size := printf "cores=%d&memoryMiB=%d&gpus=%d" (max 1 $workers.cores) $memory (int $workers.gpus) }}
        url: https://{{ include "nightshift.host" . }}:4800/v1/computing/scaling?token=deployment&{{ $size }}
        valueLocation: workersWanted
        targetValue: "1"
        authMode: bearer
        unsafeSsl: {{ not .Values.keda.verifyTls | quote }}
  jobTargetRef:
    backoffLimit: 0
    template: {{- include "nightshift.workerPod" . | nindent 6 }}
{{- else }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-worker
spec:
  replicas: {{ $workers.replicas }}
  selector:
    matchLabels: {{- include "nightshift.labels" (list . "worker") | nindent 6 }}
  template: {{- include "nightshift.workerPod" . | nindent 4 }}
{{- end }}
