# docs/kubernetes.md explains these values. Values marked "fixed" cannot be changed after installation.

# The name of the cluster and of its objects. Empty means the name of the release. Fixed.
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
  # The number of controllers (quorum voters): 1, 3 or 5. Fixed.
  replicas: 3
  # If true, the controllers are not also brokers, and brokers.replicas must be at least 1. Fixed.
  dedicated: false
  # For dedicated controllers. Empty means the same as the brokers. The storage is fixed.
  resources: {}
  storage:
    size: ""
    className: ""

brokers:
  # The number of brokers that are not controllers.
  replicas: 0

# The PersistentVolumeClaim of each node. Fixed.
storage:
  size: 20Gi
  # Empty means the default StorageClass.
  className: ""

# The page cache counts against a memory limit.
resources:
  requests:
    cpu: 250m
    memory: 1Gi

# Broker configs as in server.properties, such as `num.partitions: 6`.
config: {}
# Environment variables of the nodes, as in a pod spec.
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

metrics:
  enabled: false

console:
  enabled: false
  # The address that browsers use. Empty means that only kubectl port-forward reaches the console.
  url: ""

# The schema registry of the brokers, on port 8081.
schemaRegistry:
  enabled: false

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
  # If true, helm install waits until all pods are ready.
  waitForInstall: true
  # For the pods of the Jobs, for example to disable the sidecar of a service mesh.
  podLabels: {}
  podAnnotations: {}

# How long the cluster's DNS may return a stale address. A new pod waits for this time before its node starts.
dnsCacheSeconds: 30

# Fixed.
clusterDomain: cluster.local

# The ServiceAccount of the nodes. It has the name of the release.
serviceAccount:
  annotations: {}
  # Gives the nodes a token for the Kubernetes API. With racks.enabled, the brokers always have one.
  mountToken: false

# For the pods of the nodes.
podLabels: {}
podAnnotations: {}
affinity: {}

# For the pods of the nodes and of the hooks.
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
