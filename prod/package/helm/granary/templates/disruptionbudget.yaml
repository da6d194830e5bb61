apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "granary.name" . }}
  labels: {{- include "granary.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "granary.labels" . | nindent 6 }}
