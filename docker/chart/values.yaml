# See docs/kubernetes.md. Values marked "fixed" cannot be changed after installation. Unknown keys are rejected.

# The name of the cluster and of its objects. Empty means the name of the release. Fixed.
# Set it if this chart is a dependency of another chart. Use the value "enabled" as that dependency's condition.
fullnameOverride: ""
# Added to all objects. The labels are also added to all pods.
commonLabels: {}
commonAnnotations: {}

image:
  repository: milena
  # Empty means the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

controllers:
  # The number of controllers (quorum voters): 1, 3 or 5. Pod NAME-N is node N. Fixed.
  replicas: 3
  # If true, the controllers are not also brokers, and brokers.replicas must be at least 1. Fixed.
  dedicated: false
  # For dedicated controllers. Empty means the same as the brokers. The storage is fixed.
  resources: {}
  storage:
    size: ""
    className: ""

brokers:
  # The number of brokers that are not controllers. Pod NAME-broker-N is node 100 + N.
  # With fewer than three brokers in all, topics get one replica per broker, and min.insync.replicas is 1.
  replicas: 0

# The PersistentVolumeClaim of each node. It remains after a scale-down or helm uninstall. Fixed.
storage:
  size: 20Gi
  # Empty means the default StorageClass.
  className: ""

# The page cache counts against a memory limit.
resources:
  requests:
    cpu: 250m
    memory: 1Gi

# Broker configs as in server.properties, such as `num.partitions: 6`. Quote integers with more than 15 digits.
# Keep secrets out: anyone who can read pods can read these configs. min.insync.replicas can only be raised here.
config: {}
# Environment variables of the nodes, as in a pod spec, such as secrets for a config provider.
env: []
# Extra volumes of the nodes and their mounts, as in a pod spec.
extraVolumes: []
extraVolumeMounts: []

tls:
  # A Secret with tls.key, tls.crt and ca.crt. Fixed.
  secretName: ""
  # With "required", clients need a certificate from the same CA.
  clientAuth: none

sasl:
  # A Secret with node-password and admin-password. Fixed.
  secretName: ""

external:
  # nodePort, loadBalancer or tlsRoute.
  type: none
  # The advertised host, such as kafka-{id}.example.com. With nodePort, empty means the address of the pod's machine.
  host: ""
  # The port of the load balancers or of the gateway.
  port: 9094
  # With nodePort, a node's port is this number plus the node id.
  firstNodePort: 31000
  # The gateways of the TLSRoutes.
  parentRefs: []
  # For the Service of each node. {id} stands for the node id.
  annotations: {}
  # Allows an external listener without SASL and without client certificates.
  allowAnonymous: false

# Serves metrics on the port "metrics" of the pods and of the Service NAME-nodes, with HTTPS if TLS is enabled.
metrics:
  enabled: false

# The web console, on port 9480. With TLS, it needs SASL, and tls.clientAuth must be none.
console:
  enabled: false
  # The address that browsers use. Empty means that only kubectl port-forward reaches the console.
  # Otherwise the Service NAME-console serves it over HTTPS, which needs TLS and SASL.
  url: ""

# The schema registry of the brokers, on port 8081. Enable both TLS and SASL, without client certificates, or neither.
# With neither, anyone can change schemas.
schemaRegistry:
  enabled: false

# Sets broker.rack. This is the only option that needs a ClusterRole, to read Node objects.
racks:
  enabled: false
  # The Kubernetes node label whose value is the broker's rack.
  label: topology.kubernetes.io/zone

networkPolicy:
  enabled: true
  # Who may reach port 9092, the console and the schema registry, as "from" of a NetworkPolicy. Empty means everybody.
  clientsFrom: []
  # Who may read the metrics. The default is the pods of this namespace.
  metricsFrom:
    - podSelector: {}

roll:
  # A rolling restart fails if it cannot replace a pod within this time.
  timeoutSeconds: 600

hooks:
  # If true, helm install waits until all pods are ready. If false, it does not wait, even with --wait.
  waitForInstall: true
  # For the pods of the Jobs, for example to disable the sidecar of a service mesh, with which a Job never finishes.
  podLabels: {}
  podAnnotations: {}

# How long the cluster's DNS may return a stale address. A new pod waits for this time before its node starts.
# Otherwise followers could not reach its leaders, and writes with acks=all would stall.
dnsCacheSeconds: 30

# Fixed.
clusterDomain: cluster.local

# The ServiceAccount of the nodes. It has the name of the release.
serviceAccount:
  # For the workload identity of tiered storage, together with podLabels. A change restarts no pod.
  annotations: {}
  # Gives the nodes a token for the Kubernetes API. With racks.enabled, the brokers always have one.
  # To read Secrets with a config provider, also give the account a Role that allows "get" on them.
  mountToken: false

# For the pods of the nodes.
podLabels: {}
podAnnotations: {}
# By default, the pods spread over machines and zones where possible.
affinity: {}

# For the pods of the nodes and of the hooks. They meet the restricted Pod Security Standard.
# On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
priorityClassName: ""
nodeSelector: {}
tolerations: []
