{{- /* The controllers, and the brokers that are not controllers. Both StatefulSets always exist. */}}
{{- $fixed := include "milena.fixed" . | fromJson }}
{{- range $isController := list true false }}
{{- $isBroker := not (and $isController $.Values.controllers.dedicated) }}
{{- $hasRack := and $isBroker $.Values.racks.enabled }}
{{- $hasExternal := and $isBroker (ne $.Values.external.type "none") }}
{{- $storage := ternary (include "milena.controllerStorage" $ | fromJson) $.Values.storage $isController }}
{{- $resources := ternary $.Values.controllers.resources dict $isController | default $.Values.resources }}
{{- $metadata := include "milena.metadata" (list $ (ternary "" "-broker" $isController) (dict "milena/fixed" (toJson $fixed))) | fromYaml }}
{{- $_ := merge $metadata.labels (include "milena.nodeLabels" $ | fromYaml) }}
{{- with $ }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  replicas: {{ ternary .Values.controllers.replicas .Values.brokers.replicas $isController }}
  serviceName: {{ include "milena.name" . }}-nodes
  # No pod is ready before a majority of the voters runs.
  podManagementPolicy: Parallel
  # A rolling update of Kubernetes ignores the disruption budget. The hook in hooks.yaml replaces the pods.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      {{- include "milena.nodeLabels" . | nindent 6 }}
      milena/controller: {{ quote $isController }}
  template:
    metadata:
      labels:
        {{- include "milena.nodeLabels" . | nindent 8 }}
        milena/controller: {{ quote $isController }}
        milena/broker: {{ quote $isBroker }}
        {{- with merge dict (.Values.podLabels | default dict) (.Values.commonLabels | default dict) }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        {{- $own := dict "kubectl.kubernetes.io/default-container" "milena" "milena/fixed" (omit $fixed "storage.size" "storage.className" "controllers.storage.size" "controllers.storage.className" | toJson) }}
        {{- merge $own (.Values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      {{- include "milena.pod" . | nindent 6 }}
      serviceAccountName: {{ include "milena.name" . | quote }}
      automountServiceAccountToken: {{ or $hasRack .Values.serviceAccount.mountToken }}
      terminationGracePeriodSeconds: 120
      {{- with .Values.affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      topologySpreadConstraints:
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "milena.nodeLabels" $ | nindent 14 }}
              milena/{{ ternary "controller" "broker" $isController }}: "true"
        {{- end }}
      {{- if .Values.dnsCacheSeconds }}
      # A new pod has a new address. Its node must not lead while followers and clients still get the old one.
      initContainers:
        - name: wait-for-dns
          {{- include "milena.container" . | nindent 10 }}
          command: [sleep, {{ quote .Values.dnsCacheSeconds }}]
          {{- with $resources }}
          resources: {{ toJson . }}
          {{- end }}
      {{- end }}
      containers:
        - name: milena
          {{- include "milena.container" . | nindent 10 }}
          command:
            - milena
            - kubernetes
            - start
            - --release={{ include "milena.name" . }}
            {{- if and $hasExternal (eq .Values.external.type "nodePort") }}
            - --first-node-port={{ .Values.external.firstNodePort }}
            {{- end }}
            {{- if $hasRack }}
            - --rack-label={{ .Values.racks.label }}
            {{- end }}
            {{- if .Values.tls.secretName }}
            - --tls=/etc/milena/tls
            {{- end }}
            {{- if .Values.sasl.secretName }}
            - --sasl=/etc/milena/sasl
            {{- end }}
          env:
            {{- range $name, $path := dict "POD_NAME" "metadata.name" "NODE_NAME" "spec.nodeName" "HOST_IP" "status.hostIP" }}
            - name: {{ $name }}
              valueFrom:
                fieldRef:
                  fieldPath: {{ $path }}
            {{- end }}
            # The dollar sign has its JSON escape, so that Kubernetes expands nothing in a value.
            - name: MILENA_CONFIG
              value: {{ include "milena.config" (dict "root" . "isController" $isController "isBroker" $isBroker) | replace "$" "\\u0024" | quote }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: health, containerPort: 9403}
            {{- if $isController }}
            - {name: controller, containerPort: 9093}
            {{- end }}
            {{- if $isBroker }}
            - {name: internal, containerPort: 9091}
            - {name: client, containerPort: 9092}
            {{- end }}
            {{- if $hasExternal }}
            - {name: external, containerPort: 9094}
            {{- end }}
            {{- if .Values.metrics.enabled }}
            - {name: metrics, containerPort: 9404}
            {{- end }}
            {{- if and $isBroker .Values.console.enabled }}
            - {name: console, containerPort: 9480}
            {{- end }}
            {{- if and $isBroker (.Values.schemaRegistry).enabled }}
            - {name: schema-registry, containerPort: 8081}
            {{- end }}
          # This probe passes during log recovery and without a quorum.
          livenessProbe:
            httpGet: {path: /healthz, port: 9403}
            periodSeconds: 10
            timeoutSeconds: 12
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: "/readyz?caught-up&in-sync", port: 9403}
            periodSeconds: 2
            timeoutSeconds: 4
            failureThreshold: 2
          {{- with $resources }}
          resources: {{ toJson . }}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: run, mountPath: /run/milena}
            {{- range list "tls" "sasl" }}
            {{- if (get $.Values .).secretName }}
            - {name: {{ . }}, mountPath: /etc/milena/{{ . }}, readOnly: true}
            {{- end }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: run
          emptyDir: {medium: Memory, sizeLimit: 16Mi}
        {{- range $name := list "tls" "sasl" }}
        {{- with (get $.Values $name).secretName }}
        - name: {{ $name }}
          secret:
            secretName: {{ quote . }}
        {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $storage.size }}
{{- end }}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "milena.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "milena.nodeLabels" . | nindent 6 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "milena.metadata" (list . "" .Values.serviceAccount.annotations) | nindent 2 }}
{{- if .Values.racks.enabled }}
{{- $name := printf "milena:%s:%s" .Release.Namespace (include "milena.name" .) }}
{{- $metadata := merge (dict "name" $name) (omit (include "milena.metadata" (list . "") | fromYaml) "namespace") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  {{- toYaml $metadata | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  {{- toYaml $metadata | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - {kind: ServiceAccount, name: {{ include "milena.name" . | quote }}, namespace: {{ quote .Release.Namespace }}}
{{- end }}
