{{- /*
Two Jobs: "check" before an upgrade or a rollback, and "roll" after it.
The account of the check is a hook itself, because Argo CD also runs the check before the first installation.
*/}}
{{- $pods := list }}
{{- range include "milena.nodes" . | fromJsonArray }}
{{- $pods = append $pods .pod }}
{{- end }}
{{- range $job, $events := dict "check" "pre-upgrade,pre-rollback" "roll" "post-upgrade,post-rollback" }}
{{- $name := print $.Release.Name "-" $job }}
{{- $metadata := include "milena.metadata" (list $ (print "-" $job)) | fromYaml }}
{{- $ofAccount := deepCopy $metadata }}
{{- if eq $job "check" }}
{{- $_ := set $ofAccount "annotations" (dict "helm.sh/hook" $events "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded") }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- toYaml $ofAccount | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- toYaml $ofAccount | nindent 2 }}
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
  {{- toYaml $ofAccount | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- toYaml $metadata | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $events }}
    # A failed Job stays, for its log.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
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
    spec:
      {{- include "milena.pod" $ | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers:
        - name: {{ $job }}
          {{- include "milena.container" $ | nindent 10 }}
          command:
            - milena
            - kubernetes
            - {{ $job }}
            - --release={{ $.Release.Name }}
            {{- if eq $job "roll" }}
            - --timeout={{ $.Values.roll.timeoutSeconds }}
            {{- else }}
            - --brokers={{ $.Values.brokers.replicas }}
            - --bootstrap-server={{ include "milena.firstBroker" $ }}
            {{- range $key, $value := include "milena.fixed" $ | fromJson }}
            - --fixed={{ $key }}={{ $value }}
            {{- end }}
            {{- end }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
{{- end }}
