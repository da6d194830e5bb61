image:
  # The repository to which you have pushed the image.
  repository: granary
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of granary nodes: 1, or at least 3. Before you lower it, remove the last nodes from the cluster.
nodes: 3

# Each pod is a granary zone, so no two pods may share a value of this label of Kubernetes nodes. Use
# topology.kubernetes.io/zone to survive the loss of an availability zone. Kubernetes nodes without the label get no
# pod. Empty lets pods share a machine, for tests only: granary still counts them as separate zones.
topologyKey: kubernetes.io/hostname

persistence:
  # The size of each node's volume, and the capacity with which the node joins. Kubernetes refuses to change it
  # later. To grow a node, edit its PersistentVolumeClaim, and assign the new capacity with granary layout.
  size: 100Gi
  # Empty selects the default class.
  storageClass: ""

# S3 is served without TLS inside the Kubernetes cluster. For external access, add an ingress with TLS.
service:
  type: ClusterIP
  port: 3900

admin:
  # Serve the console, the admin API and /metrics without TLS at port 3903 of each pod, for Prometheus or an ingress.
  # They require a session or a token. Set it to false for an image of version 0.1.0.
  allowHTTP: true

# Further settings by their names in granary.toml, such as "s3.region: eu-west-1". Write lists with commas.
settings: {}

# Keys, users, buckets and their settings, which a job applies at every installation and upgrade.
apply:
  # The content of a file for granary apply, for example from --set-file apply.file=granary.toml. It is stored in a
  # ConfigMap, so write secret_env instead of secret.
  file: ""
  # The contents of the files that it names, such as policies, by their names.
  extraFiles: {}
  # An existing Secret in the release's namespace. Its keys are the variables that secret_env can name.
  secretName: ""
  resources: {}

# Additions to the container and the pod, for example for secrets and key files.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

resources: {}
nodeSelector: {}
tolerations: []
