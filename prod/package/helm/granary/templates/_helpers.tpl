{{- define "granary.name" -}}
{{ ternary .Release.Name (printf "%s-granary" .Release.Name) (contains "granary" .Release.Name) | trunc 52 | trimSuffix "-" }}
{{- end }}

{{- define "granary.labels" -}}
app.kubernetes.io/name: granary
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}
