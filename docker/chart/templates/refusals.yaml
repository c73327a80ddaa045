{{- /* Combinations of values that the schema cannot refuse with a clear message. This file renders nothing. */}}
{{- $hasTls := ne .Values.tls.secretName "" }}
{{- $hasSasl := ne .Values.sasl.secretName "" }}
{{- $needsCertificates := eq .Values.tls.clientAuth "required" }}

{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,38}[a-z0-9])?$" (include "milena.name" .)) }}
{{- fail "The name of the release, or fullnameOverride, must begin with a letter, and have at most 40 letters, digits and hyphens." }}
{{- end }}
{{- if and .Values.controllers.dedicated (not .Values.brokers.replicas) }}
{{- fail "controllers.dedicated needs brokers.replicas." }}
{{- end }}
{{- with .Values.controllers }}
{{- if and (not .dedicated) (or .resources (.storage).size (.storage).className) }}
{{- fail "controllers.resources and controllers.storage need controllers.dedicated." }}
{{- end }}
{{- end }}
{{- if and (.Values.schemaRegistry).enabled (or $needsCertificates (ne $hasTls $hasSasl)) }}
{{- fail "The schema registry needs either no TLS and no SASL, or both and tls.clientAuth=none: its users log in with a password." }}
{{- end }}
{{- if and $needsCertificates (not $hasTls) }}
{{- fail "tls.clientAuth needs tls.secretName." }}
{{- end }}

{{- with .Values.external }}
{{- if and (ne .type "none") (not (or $hasSasl $needsCertificates .allowAnonymous)) }}
{{- fail "The external listener would accept anyone without authentication. Set sasl.secretName or tls.clientAuth=required, or confirm it with external.allowAnonymous=true." }}
{{- end }}
{{- if and (has .type (list "loadBalancer" "tlsRoute")) (not (contains "{id}" .host)) }}
{{- fail "external.host needs {id}, as in kafka-{id}.example.com: each broker must have its own host name." }}
{{- end }}
{{- if and (eq .type "tlsRoute") (not (and $hasTls .parentRefs)) }}
{{- fail "external.type=tlsRoute needs tls.secretName and external.parentRefs." }}
{{- end }}
{{- end }}

{{- with .Values.console }}
{{- if and .enabled $hasTls (or $needsCertificates (not $hasSasl)) }}
{{- fail "With TLS, the console needs sasl.secretName and tls.clientAuth=none: its users log in with a password." }}
{{- end }}
{{- if and .enabled .url (not (and $hasTls $hasSasl)) }}
{{- fail "console.url needs tls.secretName and sasl.secretName." }}
{{- end }}
{{- end }}

{{- $ofChart := list
  "node.id" "broker.id" "process.roles" "log.dir" "log.dirs" "metadata.log.dir" "zookeeper.connect"
  "controller.quorum.voters" "controller.quorum.bootstrap.servers" "controller.listener.names"
  "listeners" "advertised.listeners" "listener.security.protocol.map"
  "inter.broker.listener.name" "security.inter.broker.protocol"
  "sasl.mechanism.inter.broker.protocol" "sasl.mechanism.controller.protocol" "authorizer.class.name"
  "metrics.listener" "console.listener" "console.listener.name" "console.url" "console.anonymous.access" }}
{{- range $key, $_ := .Values.config }}
{{- if or (has $key $ofChart) (regexMatch "^(listener\\.name\\.(internal|controller)\\.|ssl\\.(keystore|truststore)\\.)|ssl\\.client\\.auth$" $key) }}
{{- fail (printf "config must not have %s: the chart derives it from its other values." $key) }}
{{- end }}
{{- if and (not $hasSasl) (regexMatch "^(listener\\.name\\..*)?sasl\\.|^super\\.users$|^allow\\.everyone\\." $key) }}
{{- fail (printf "%s in config has no effect without sasl.secretName." $key) }}
{{- end }}
{{- if and (not $hasTls) (regexMatch "^(listener\\.name\\..*\\.)?ssl\\." $key) }}
{{- fail (printf "%s in config has no effect without tls.secretName." $key) }}
{{- end }}
{{- end }}
{{- if and (.Values.schemaRegistry).enabled (hasKey (.Values.config | default dict) "schema.registry.listener") }}
{{- fail "config must not have schema.registry.listener together with schemaRegistry.enabled." }}
{{- end }}
{{- range $name, $labels := dict "podLabels" .Values.podLabels "commonLabels" .Values.commonLabels "hooks.podLabels" (.Values.hooks).podLabels }}
{{- range $key, $_ := $labels }}
{{- if regexMatch "^(milena/|app\\.kubernetes\\.io/(name|instance|component)$)" $key }}
{{- fail (printf "%s must not have %s: the chart finds its pods by that label." $name $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- range .Values.env }}
{{- if and (regexMatch "^(KAFKA_|(MILENA_CONFIG|POD_NAME|NODE_NAME|HOST_IP)$)" .name) (not (regexMatch "^KAFKA_(OPTS|LOG4J_ROOT_LOGLEVEL|LOG4J_LOGGERS)$" .name)) }}
{{- fail (printf "env must not have %s: it would replace a setting of the chart. Put broker configs in the value named config." .name) }}
{{- end }}
{{- end }}
