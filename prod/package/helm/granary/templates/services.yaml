apiVersion: v1
kind: Service
metadata:
  name: {{ include "granary.name" . }}
  labels: {{- include "granary.labels" . | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "granary.labels" . | nindent 4 }}
  ports: [{name: s3, port: {{ .Values.service.port }}, targetPort: s3}]
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "granary.name" . }}-nodes
  labels: {{- include "granary.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # nodes must resolve each other before they become ready
  selector: {{- include "granary.labels" . | nindent 4 }}
  ports: [{name: nodes, port: 3901}, {name: admin, port: 3903}]
