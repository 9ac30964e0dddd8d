{{- $name := include "nightshift.name" . }}
{{- $labels := include "nightshift.labels" (list . "coordinator") }}
{{- $coordinator := .Values.coordinator }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  type: {{ $coordinator.serviceType }}
  selector: {{- $labels | nindent 4 }}
  ports:
    - { name: peers, port: 4001 }
    - { name: api, port: 4800 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-coordinator
spec:
  serviceName: {{ $name }}
  replicas: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "nightshift.pod" (list . $coordinator.podSpec) | nindent 6 }}
      containers:
        - name: coordinator
          {{- include "nightshift.container" . | nindent 10 }}
          args:
            - coordinator
            - --listen=/ip4/0.0.0.0/tcp/4001
            - --api-listen=0.0.0.0:4800
            - --tls-cert=/credentials/tls.crt
            - --tls-key=/credentials/tls.key
            - --join-token-file=/credentials/join-token
            - --metrics-key-file=/credentials/metrics-key
            - --allow-process-isolation
            - --no-containers
            - --no-mdns
            - --no-dht
            {{- range $coordinator.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - { name: peers, containerPort: 4001 }
            - { name: api, containerPort: 4800 }
          resources: {{ toJson $coordinator.resources }}
          {{- /* Loading a large database takes minutes, and a busy coordinator must not be restarted. */}}
          {{- range $probe, $failures := dict "startupProbe" 120 "readinessProbe" 6 "livenessProbe" 24 }}
          {{ $probe }}:
            httpGet: { path: /healthz, port: 4800, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: {{ $failures }}
          {{- end }}
      volumes:
        - { name: tmp, emptyDir: {} }
        - { name: credentials, secret: { secretName: {{ include "nightshift.secret" . }} } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $coordinator.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ $coordinator.storage }} }
