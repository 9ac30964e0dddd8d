{{- if not .Values.existingSecret }}
{{- $name := include "nightshift.name" . }}
{{- $host := include "nightshift.host" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  annotations:
    # The coordinator's volume outlives the release, and works only with this network key.
    helm.sh/resource-policy: keep
data:
{{- with lookup "v1" "Secret" .Release.Namespace $name }}
  {{- toYaml .data | nindent 2 }}
{{- else }}
  {{- $names := concat (list $name $host "localhost") .Values.coordinator.hostnames }}
  {{- $tls := genSelfSignedCert $name (list "127.0.0.1") $names 3650 }}
  join-token: {{ printf "nsjoin.%s.%s@%s:4001" (randBytes 32 | sha256sum) (randBytes 32 | sha256sum) $host | b64enc }}
  metrics-key: {{ printf "ns_%s" (randBytes 32 | sha256sum) | b64enc }}
  tls.crt: {{ b64enc $tls.Cert }}
  tls.key: {{ b64enc $tls.Key }}
{{- end }}
{{- end }}
