# Gives each pod its DNS name, also before it is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "milena.metadata" (list . "-nodes") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "milena.nodeLabels" . | nindent 4 }}
  ports:
    - {name: client, port: 9092}
    {{- if .Values.metrics.enabled }}
    - {name: metrics, port: 9404}
    {{- end }}
---
# The bootstrap address of clients.
apiVersion: v1
kind: Service
metadata:
  {{- include "milena.metadata" (list . "") | nindent 2 }}
spec:
  selector:
    {{- include "milena.nodeLabels" . | nindent 4 }}
    milena/broker: "true"
  ports:
    - {name: client, port: 9092}
    {{- if (.Values.schemaRegistry).enabled }}
    - {name: schema-registry, port: 8081}
    {{- end }}
{{- if and .Values.console.enabled .Values.console.url }}
---
# One pod serves the console, because a login is valid only on the pod that accepted it.
apiVersion: v1
kind: Service
metadata:
  {{- include "milena.metadata" (list . "-console") | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "milena.nodeLabels" . | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "milena.firstBroker" . | splitList "." | first }}
  ports:
    - {name: https, port: 443, targetPort: 9480, appProtocol: https}
{{- end }}

{{- $external := .Values.external }}
{{- range $node := include "milena.nodes" . | fromJsonArray }}
{{- if and $node.isBroker (ne $external.type "none") }}
{{- $suffix := print "-external-" $node.id }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "milena.metadata" (list $ $suffix (toJson $external.annotations | replace "{id}" $node.id | fromJson)) | nindent 2 }}
spec:
  type: {{ get (dict "nodePort" "NodePort" "loadBalancer" "LoadBalancer" "tlsRoute" "ClusterIP") $external.type }}
  {{- /* A host name of a node port may lead to any machine. */}}
  {{- if or (eq $external.type "loadBalancer") (and (eq $external.type "nodePort") (not $external.host)) }}
  externalTrafficPolicy: Local
  {{- end }}
  # An unready broker may still lead partitions.
  publishNotReadyAddresses: true
  selector:
    {{- include "milena.nodeLabels" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $node.pod }}
  ports:
    - name: external
      port: {{ $external.port }}
      targetPort: 9094
      {{- if eq $external.type "nodePort" }}
      nodePort: {{ add $external.firstNodePort $node.id }}
      {{- end }}
{{- if eq $external.type "tlsRoute" }}
---
apiVersion: gateway.networking.k8s.io/{{ ternary "v1" "v1alpha2" ($.Capabilities.APIVersions.Has "gateway.networking.k8s.io/v1/TLSRoute") }}
kind: TLSRoute
metadata:
  {{- include "milena.metadata" (list $ $suffix) | nindent 2 }}
spec:
  parentRefs: {{ toJson $external.parentRefs }}
  hostnames: [{{ replace "{id}" $node.id $external.host | quote }}]
  rules:
    - backendRefs:
        - {name: {{ include "milena.name" $ }}{{ $suffix }}, port: {{ $external.port }}}
{{- end }}
{{- end }}
{{- end }}
