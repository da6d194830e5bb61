{{- /* After helm upgrade --reuse-values from an older chart, any of these values can be missing. */}}
{{- $apply := .Values.apply | default dict }}
{{- if $apply.file }}
{{- if hasKey ($apply.extraFiles | default dict) "apply.toml" }}
{{- fail "apply.extraFiles must not contain apply.toml, which is the name of apply.file" }}
{{- end }}
{{- $name := include "granary.name" . }}
{{- /*
A job cannot be changed, so each revision gets a new one. The values are part of its name because helm template always
renders revision 1. It is no hook, since helm install would then wait for a cluster that is formed only afterwards.
*/}}
{{- $hash := list .Release.Revision .Chart.Version .Values | toJson | sha256sum | trunc 8 }}
{{- $job := printf "%s-apply-%s" ($name | trunc 48 | trimSuffix "-") $hash }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $job }}
  labels: {{- include "granary.applyLabels" . | nindent 4 }}
data:
  {{- range $file, $content := merge (dict "apply.toml" $apply.file) ($apply.extraFiles | default dict) }}
  {{- if not (kindIs "string" $content) }}
  {{- fail (printf "apply: the content of %s must be text; in the name of a file in --set-file, write a dot as \\." $file) }}
  {{- end }}
  {{ toJson $file }}: {{ toJson $content }}
  {{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $job }}
  labels: {{- include "granary.applyLabels" . | nindent 4 }}
spec:
  # Each attempt is a new pod that waits only briefly, because a waiting pod would keep the volume on its machine if
  # the first node had to move. All attempts together last about an hour.
  backoffLimit: 10
  template:
    metadata:
      labels: {{- include "granary.applyLabels" . | nindent 8 }}
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: {{- include "granary.podSecurityContext" . | nindent 8 }}
      # The job uses the admin socket in the volume of the first node, and so needs neither a token nor TLS. A socket
      # works only on the same machine.
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {statefulset.kubernetes.io/pod-name: {{ $name }}-0}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      tolerations: {{ toJson .Values.tolerations }}
      volumes:
        # Only the container's mount is read-only. The kubelet sets the group of a local volume only when the first pod
        # mounts it, and skips that step for a read-only claim. If this pod came first with such a claim, the node
        # could not write to its volume.
        - {name: data, persistentVolumeClaim: {claimName: data-{{ $name }}-0}}
        - {name: files, configMap: {name: {{ $job }}}}
      containers:
        - name: apply
          image: {{ include "granary.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [apply, --file, /apply/apply.toml, --yes, --wait, 3m]
          {{- with $apply.secretName }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          resources: {{ toJson $apply.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data, readOnly: true}
            - {name: files, mountPath: /apply, readOnly: true}
{{- else if or $apply.secretName $apply.extraFiles }}
{{- fail "apply.secretName and apply.extraFiles need apply.file" }}
{{- end }}
