{{- define "granary.name" -}}
{{ ternary .Release.Name (printf "%s-granary" .Release.Name) (contains "granary" .Release.Name) | trunc 52 | trimSuffix "-" }}
{{- end }}

{{- define "granary.labels" -}}
app.kubernetes.io/name: granary
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- /* These differ from granary.labels, or the services and the disruption budget would select the job's pods. */}}
{{- define "granary.applyLabels" -}}
app.kubernetes.io/name: granary-apply
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "granary.image" -}}
{{ printf "%s:%v" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
{{- end }}

{{/* The nodes and the job share a volume, and whichever mounts it first sets its group. */}}
{{- define "granary.podSecurityContext" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
fsGroupChangePolicy: OnRootMismatch # otherwise every start changes the mode of every block and key
seccompProfile: {type: RuntimeDefault}
{{- end }}
