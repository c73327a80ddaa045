{{- /*
Two Jobs: "check" before an upgrade or a rollback, and "roll" after it and after the installation.
The account of the check is a hook itself, because Argo CD also runs the check before the first installation.

`helm template` does not know the cluster's API kinds, and no tool runs its hooks. It renders one ordinary Job that checks and then
rolls. The Job's name changes with the nodes, so that `kubectl apply` starts it.
*/}}
{{- $hooks := .Values.hooks | default dict }}
{{- $isPlain := not (.Capabilities.APIVersions.Has "batch/v1/Job") }}
{{- $pods := list }}
{{- range include "milena.nodes" . | fromJsonArray }}
{{- $pods = append $pods .pod }}
{{- end }}
{{- $jobs := dict "roll" (print (ternary "post-install," "" (dig "waitForInstall" true $hooks)) "post-upgrade,post-rollback") }}
{{- if not $isPlain }}
{{- $_ := set $jobs "check" "pre-upgrade,pre-rollback" }}
{{- end }}
{{- range $job, $events := $jobs }}
{{- $name := print (include "milena.name" $) "-" $job }}
{{- $asHook := dict "helm.sh/hook" $events "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $ofAccount := include "milena.metadata" (list $ (print "-" $job) (ternary (merge (dict "helm.sh/hook-weight" "-1") $asHook) dict (eq $job "check"))) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- nindent 2 $ofAccount }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- nindent 2 $ofAccount }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [list]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  {{- if eq $job "roll" }}
  - {apiGroups: [""], resources: [pods], verbs: [get, delete], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }}}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- nindent 2 $ofAccount }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- if $isPlain }}
  {{- $hash := print (include (print $.Template.BasePath "/nodes.yaml") $) (toJson $hooks) (toJson $.Values.roll) $.Chart.Version | sha256sum | trunc 8 }}
  {{- include "milena.metadata" (list $ (print "-roll-" $hash)) | nindent 2 }}
  {{- else }}
  {{- /* A failed Job stays, for its log. */}}
  {{- include "milena.metadata" (list $ (print "-" $job) (merge (dict "helm.sh/hook-output-log-policy" "hook-failed") $asHook)) | nindent 2 }}
  {{- end }}
spec:
  backoffLimit: 0
  {{- if $isPlain }}
  # A rollback to earlier values reuses this Job name.
  ttlSecondsAfterFinished: 600
  {{- end }}
  # A drain may evict the pod of the Job. Another one then continues.
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions: [{type: DisruptionTarget, status: "True"}]
  template:
    metadata:
      labels:
        {{- include "milena.labels" $ | nindent 8 }}
        app.kubernetes.io/component: {{ $job }}
        {{- with merge dict ($hooks.podLabels | default dict) ($.Values.commonLabels | default dict) }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $hooks.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "milena.pod" $ | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      {{- if $isPlain }}
      initContainers:
        {{- include "milena.hookContainer" (list $ "check") | nindent 8 }}
      {{- end }}
      containers:
        {{- include "milena.hookContainer" (list $ $job) | nindent 8 }}
{{- end }}

{{- define "milena.hookContainer" -}}
{{- $root := first . }}
{{- $job := last . -}}
- name: {{ $job }}
  {{- include "milena.container" $root | nindent 2 }}
  command:
    - milena
    - kubernetes
    - {{ $job }}
    - --release={{ include "milena.name" $root }}
    {{- if eq $job "roll" }}
    - --timeout={{ $root.Values.roll.timeoutSeconds }}
    {{- else }}
    - --brokers={{ $root.Values.brokers.replicas }}
    - --bootstrap-server={{ include "milena.firstBroker" $root }}
    {{- range $key, $value := include "milena.fixed" $root | fromJson }}
    - --fixed={{ $key }}={{ $value }}
    {{- end }}
  # This is a variable, because an older image would reject an unknown option.
  env: [{name: HELM_RELEASE, value: {{ quote $root.Release.Name }}}]
    {{- end }}
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 256Mi}
{{- end }}
