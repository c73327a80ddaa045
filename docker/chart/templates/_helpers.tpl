{{/* The labels of everything in the release. */}}
{{- define "milena.labels" -}}
app.kubernetes.io/name: milena
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The name, the namespace and the labels of an object. Takes a list of the root and the end of the name. */}}
{{- define "milena.metadata" -}}
{{- $root := first . -}}
name: {{ print $root.Release.Name (last .) | quote }}
namespace: {{ quote $root.Release.Namespace }}
labels:
  {{- include "milena.labels" $root | nindent 2 }}
{{- end }}

{{/* The labels of the StatefulSets and their pods. `milena kubernetes` finds them by these. */}}
{{- define "milena.nodeLabels" -}}
{{ include "milena.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "milena.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The address of one broker that always exists. */}}
{{- define "milena.firstBroker" -}}
{{ .Release.Name }}{{ if .Values.controllers.dedicated }}-broker{{ end }}-0.{{ include "milena.domain" . }}:9092
{{- end }}

{{/* The pods as a JSON list, each with its name, its id, and whether it is a broker. */}}
{{- define "milena.nodes" -}}
{{- $nodes := list }}
{{- range until (int .Values.controllers.replicas) }}
{{- $nodes = append $nodes (dict "pod" (printf "%s-%d" $.Release.Name .) "id" (toString .) "isBroker" (not $.Values.controllers.dedicated)) }}
{{- end }}
{{- range until (int .Values.brokers.replicas) }}
{{- $nodes = append $nodes (dict "pod" (printf "%s-broker-%d" $.Release.Name .) "id" (toString (add 100 .)) "isBroker" true) }}
{{- end }}
{{- toJson $nodes }}
{{- end }}

{{/* The values that a rolling restart cannot change, as JSON. The check before an upgrade compares them. */}}
{{- define "milena.fixed" -}}
{{- toJson (dict
  "controllers.replicas" (toString .Values.controllers.replicas)
  "controllers.dedicated" (toString .Values.controllers.dedicated)
  "clusterDomain" .Values.clusterDomain
  "tls.secretName" .Values.tls.secretName
  "sasl.secretName" .Values.sasl.secretName
  "storage.size" .Values.storage.size
  "storage.className" .Values.storage.className) }}
{{- end }}

{{/* The fields that the pods of nodes and hooks share. */}}
{{- define "milena.pod" -}}
enableServiceLinks: false
{{- range $field, $value := dict "securityContext" .Values.podSecurityContext "nodeSelector" .Values.nodeSelector "tolerations" .Values.tolerations }}
{{- with $value }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The fields that their containers share. */}}
{{- define "milena.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}
