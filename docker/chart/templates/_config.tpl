{{/*
The configs of a node as a JSON object of strings. Takes "root", "isController" and "isBroker".
`milena kubernetes start` adds node.id, the rack, the keystores and the credentials, and fills in advertised.listeners.
*/}}
{{- define "milena.config" -}}
{{- $root := .root }}
{{- $values := $root.Values }}
{{- $domain := include "milena.domain" $root }}
{{- $hasTls := ne $values.tls.secretName "" }}
{{- $hasSasl := ne $values.sasl.secretName "" }}

{{- /* Defaults that `config` may replace. They stay the same from three brokers on, so a new broker restarts no pod. */}}
{{- $copies := min 3 (add $values.brokers.replicas (ternary 0 $values.controllers.replicas $values.controllers.dedicated)) }}
{{- $keys := dict "leader.imbalance.check.interval.seconds" "30" }}
{{- range list "default" "offsets.topic" "transaction.state.log" "share.coordinator.state.topic" }}
{{- $_ := set $keys (print . ".replication.factor") (toString $copies) }}
{{- end }}
{{- range list "min.insync.replicas" "transaction.state.log.min.isr" "share.coordinator.state.topic.min.isr" }}
{{- $_ := set $keys . (ternary "2" "1" (eq $copies 3)) }}
{{- end }}
{{- if $hasSasl }}
{{- $_ := set $keys "sasl.enabled.mechanisms" "SCRAM-SHA-512" }}
{{- range list "client" "external" }}
{{- $_ := set $keys (printf "listener.name.%s.scram-sha-512.sasl.jaas.config" .) "org.apache.kafka.common.security.scram.ScramLoginModule required;" }}
{{- end }}
{{- end }}
{{- if $hasTls }}
{{- /* A certificate of another issuer may have other names. A node that rejected it would no longer trust its own certificate. */}}
{{- $_ := set $keys "ssl.allow.dn.changes" "true" }}
{{- $_ := set $keys "ssl.allow.san.changes" "true" }}
{{- end }}
{{- if and ($values.schemaRegistry).enabled .isBroker }}
{{- $_ := set $keys "schema.registry.listener" (ternary "https://:8081" "http://:8081" $hasTls) }}
{{- if $hasSasl }}
{{- $_ := set $keys "schema.registry.listener.name" "CLIENT" }}
{{- else }}
{{- $_ := set $keys "schema.registry.anonymous.access" "write" }}
{{- end }}
{{- end }}

{{- range $key, $value := $values.config }}
{{- if kindIs "string" $value }}
{{- $_ := set $keys $key $value }}
{{- else if not (kindIs "invalid" $value) }}
{{- $_ := set $keys $key (toJson $value) }}
{{- end }}
{{- end }}

{{- /* Roles and listeners. All listeners have the same protocol, so that no unsecured listener exists next to a secured one. */}}
{{- $voters := list }}
{{- range until (int $values.controllers.replicas) }}
{{- $voters = append $voters (printf "%d@%s-%d.%s:9093" . (include "milena.name" $root) . $domain) }}
{{- end }}
{{- $roles := list }}
{{- $listeners := list }}
{{- $clientListeners := list }}
{{- if .isBroker }}
{{- $roles = list "broker" }}
{{- $clientListeners = list "client" }}
{{- $listeners = list "CLIENT://:9092" "INTERNAL://:9091" }}
{{- $advertised := printf "CLIENT://{pod}.%s:9092,INTERNAL://{pod}.%s:9091" $domain $domain }}
{{- with $values.external }}
{{- if ne .type "none" }}
{{- $clientListeners = append $clientListeners "external" }}
{{- $listeners = append $listeners "EXTERNAL://:9094" }}
{{- $advertised = printf "%s,EXTERNAL://%s:%s" $advertised (.host | default "{hostIP}") (ternary "{nodePort}" (toString .port) (eq .type "nodePort")) }}
{{- end }}
{{- end }}
{{- $_ := set $keys "advertised.listeners" $advertised }}
{{- end }}
{{- if .isController }}
{{- $roles = append $roles "controller" }}
{{- $listeners = append $listeners "CONTROLLER://:9093" }}
{{- end }}
{{- $protocol := print (ternary "SASL_" "" $hasSasl) (ternary "SSL" "PLAINTEXT" $hasTls) }}
{{- $_ := set $keys "process.roles" (join "," $roles) }}
{{- $_ := set $keys "controller.quorum.voters" (join "," $voters) }}
{{- $_ := set $keys "listeners" (join "," $listeners) }}
{{- $_ := set $keys "listener.security.protocol.map" (replace "*" $protocol "CLIENT:*,INTERNAL:*,EXTERNAL:*,CONTROLLER:*") }}
{{- $_ := set $keys "inter.broker.listener.name" "INTERNAL" }}
{{- $_ := set $keys "controller.listener.names" "CONTROLLER" }}
{{- $_ := set $keys "log.dirs" "/var/lib/kafka/data/log" }}

{{- /* Nodes authenticate with their password if there is SASL, and otherwise with their certificate. */}}
{{- if $hasSasl }}
{{- $_ := set $keys "listener.name.internal.sasl.enabled.mechanisms" "PLAIN" }}
{{- $_ := set $keys "listener.name.controller.sasl.enabled.mechanisms" "PLAIN" }}
{{- $_ := set $keys "sasl.mechanism.inter.broker.protocol" "PLAIN" }}
{{- $_ := set $keys "sasl.mechanism.controller.protocol" "PLAIN" }}
{{- $_ := set $keys "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer" }}
{{- $_ := set $keys "super.users" (list "User:milena-node" "User:admin" (get $keys "super.users") | compact | join ";") }}
{{- else if $hasTls }}
{{- $_ := set $keys "listener.name.controller.ssl.client.auth" "required" }}
{{- if .isBroker }}
{{- $_ := set $keys "listener.name.internal.ssl.client.auth" "required" }}
{{- end }}
{{- end }}
{{- if eq $values.tls.clientAuth "required" }}
{{- range $clientListeners }}
{{- $_ := set $keys (printf "listener.name.%s.ssl.client.auth" .) "required" }}
{{- end }}
{{- end }}

{{- if $values.metrics.enabled }}
{{- $_ := set $keys "metrics.listener" (ternary "https://:9404" "http://:9404" $hasTls) }}
{{- end }}
{{- if and $values.console.enabled .isBroker }}
{{- $_ := set $keys "console.listener" (ternary "http://127.0.0.1:9480" "https://:9480" (empty $values.console.url)) }}
{{- $_ := set $keys "console.listener.name" "CLIENT" }}
{{- with $values.console.url }}
{{- $_ := set $keys "console.url" . }}
{{- end }}
{{- end }}
{{- toJson $keys }}
{{- end }}
