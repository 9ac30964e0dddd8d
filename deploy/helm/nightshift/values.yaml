# Required: an image built from the repository's Dockerfile.
image: ""
imagePullSecrets: []

# A Secret with the keys join-token, metrics-key, tls.crt and tls.key. Default: generated at the first install.
existingSecret: ""

coordinator:
  storage: 20Gi
  storageClassName: ""
  serviceType: ClusterIP
  # Further DNS names for the generated certificate.
  hostnames: []
  resources:
    requests: { cpu: 1, memory: 1Gi }
  extraArgs: []
  # Added to the pod's spec: nodeSelector, tolerations, runtimeClassName and so on.
  podSpec: {}

workers:
  # Ignored with KEDA.
  replicas: 2
  # Each pod's requests and limits. It runs one task per core.
  cores: 2
  memoryMiB: 4096
  gpus: 0
  # Disk space for tasks. One that exceeds it fails.
  scratch: 20Gi
  extraArgs: []
  podSpec: {}

keda:
  enabled: false
  maxWorkers: 20
  pollingSeconds: 15
  idleTimeout: 5m
  # Needs a certificate in existingSecret that KEDA's operator trusts.
  verifyTls: false
