{{- $name := include "granary.name" . }}
{{- if or (lt (int .Values.nodes) 1) (eq (int .Values.nodes) 2) }}
{{- fail "nodes must be 1, or at least 3" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "granary.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.nodes }}
  podManagementPolicy: Parallel # no node is ready before all have joined
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "granary.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "granary.labels" . | nindent 8 }}
    spec:
      enableServiceLinks: false # service variables would look like GRANARY_ settings
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 45
      securityContext: {{- include "granary.podSecurityContext" . | nindent 8 }}
      {{- if .Values.topologyKey }}
      affinity:
        nodeAffinity: # anti-affinity has no effect on machines that lack the label
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: {{ quote .Values.topologyKey }}, operator: Exists}]}]
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ .Values.topologyKey }}
              labelSelector:
                matchLabels: {{- include "granary.labels" . | nindent 18 }}
      {{- end }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      volumes: {{ toJson .Values.extraVolumes }}
      containers:
        - name: granary
          image: {{ include "granary.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - {name: GRANARY_NODE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: GRANARY_NODE_ZONE, value: "$(GRANARY_NODE_NAME)"}
            - {name: GRANARY_NODE_CAPACITY, value: {{ .Values.persistence.size | quote }}}
            - {name: GRANARY_PEERS_ADVERTISE, value: "$(GRANARY_NODE_NAME).{{ $name }}-nodes:3901"}
            - {name: GRANARY_S3_LISTEN, value: "0.0.0.0:3900"}
            - {name: GRANARY_S3_ALLOW_HTTP, value: "true"}
            {{- if .Values.admin.allowHTTP }}
            - {name: GRANARY_ADMIN_LISTEN, value: "0.0.0.0:3903"}
            - {name: GRANARY_ADMIN_ALLOW_HTTP, value: "true"}
            {{- end }}
            {{- range $key, $value := .Values.settings }}
            {{- /* toJson keeps a large number from being written with an exponent. */}}
            {{- $text := ternary $value (toJson $value) (kindIs "string" $value) }}
            - {name: GRANARY_{{ $key | upper | replace "." "_" }}, value: {{ quote $text }}}
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - {name: s3, containerPort: 3900}
            - {name: nodes, containerPort: 3901}
            - {name: admin, containerPort: 3903}
          readinessProbe: {exec: {command: [granary, status, --ready]}, periodSeconds: 10, timeoutSeconds: 5}
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.persistence.size | quote }}}}
