{{/* The pods prefer different hosts, as in most charts. */}}
{{- define "shop.pod" -}}
terminationGracePeriodSeconds: 30
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector: {matchLabels: {release: {{ .Release.Name }}}}
{{- end }}

{{- define "shop.claim" -}}
{accessModes: [ReadWriteOnce], storageClassName: local-path, resources: {requests: {storage: 1Gi}}}
{{- end }}
