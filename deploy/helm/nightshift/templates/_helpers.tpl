{{/* Short enough for the suffixes of StatefulSet revisions and Jobs. */}}
{{- define "nightshift.name" -}}
{{ .Release.Name | replace "." "-" | trunc 40 | trimSuffix "-" }}
{{- end }}

{{- define "nightshift.host" -}}
{{ include "nightshift.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "nightshift.secret" -}}
{{ .Values.existingSecret | default (include "nightshift.name" .) }}
{{- end }}

{{/* Takes the root context and a component. */}}
{{- define "nightshift.labels" -}}
app.kubernetes.io/name: nightshift
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "nightshift.podDefaults" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
terminationGracePeriodSeconds: 30
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- end }}

{{/* Takes the root context and overrides. */}}
{{- define "nightshift.pod" -}}
{{ mergeOverwrite (include "nightshift.podDefaults" (first .) | fromYaml) (last .) | toYaml }}
{{- end }}

{{- define "nightshift.container" -}}
image: {{ required "set image to one that you built from the Dockerfile" .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
env:
  - { name: HOME, value: /data }
  # A fixed path, since the default depends on the machine's identity.
  - { name: NIGHTSHIFT_DATA, value: /data/nightshift }
  # Volumes may be world-writable, but the pod has no other user.
  - { name: NIGHTSHIFT_TEAM_FOLDERS, value: "/data:/tmp" }
volumeMounts:
  - { name: data, mountPath: /data }
  - { name: tmp, mountPath: /tmp }
  - { name: credentials, mountPath: /credentials, readOnly: true }
{{- end }}

{{- define "nightshift.workerPod" -}}
{{- $workers := .Values.workers -}}
metadata:
  labels: {{- include "nightshift.labels" (list . "worker") | nindent 4 }}
spec:
  {{- include "nightshift.pod" (list . $workers.podSpec) | nindent 2 }}
  restartPolicy: {{ ternary "Never" "Always" .Values.keda.enabled }}
  containers:
    - name: worker
      {{- include "nightshift.container" . | nindent 6 }}
        - { name: shm, mountPath: /dev/shm }
      args:
        - join
        - --ephemeral
        - --token-file=/credentials/join-token
        - --allow-process-isolation
        # Some clusters enforce no CPU quota.
        - --cores={{ $workers.cores }}
        # The volume's limit is no file system size: the kubelet would evict the pod.
        - --disk={{ $workers.scratch }}
        {{- if .Values.keda.enabled }}
        - --idle-timeout={{ .Values.keda.idleTimeout }}
        {{- end }}
        {{- range $workers.extraArgs }}
        - {{ quote . }}
        {{- end }}
      resources:
        requests:
          ephemeral-storage: {{ $workers.scratch }}
        limits:
          cpu: {{ quote $workers.cores }}
          memory: {{ int $workers.memoryMiB }}Mi
          {{- with $workers.gpus }}
          nvidia.com/gpu: {{ . }}
          {{- end }}
  volumes:
    - { name: data, emptyDir: { sizeLimit: {{ $workers.scratch }} } }
    - { name: tmp, emptyDir: { sizeLimit: {{ $workers.scratch }} } }
    # The default of 64 MiB is too small for PyTorch's data loaders and NCCL.
    - { name: shm, emptyDir: { medium: Memory, sizeLimit: {{ div (int $workers.memoryMiB) 2 }}Mi } }
    - name: credentials
      secret:
        secretName: {{ include "nightshift.secret" . }}
        items: [{ key: join-token, path: join-token }]
{{- end }}
