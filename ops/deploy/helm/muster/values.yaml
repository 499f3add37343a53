# See docs/operator/kubernetes.md.

# Required: the image of `make image`, in a registry that the cluster can reach.
image: ""
imagePullPolicy: IfNotPresent
# Names of Secrets with registry credentials.
imagePullSecrets: []

# The name of the Muster cluster; empty means the release's name. It cannot change later.
clusterName: ""
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

# A Secret with the keys ca.crt, ca.key, controller-seed and login-seed. If empty, the chart creates one at install.
# Set it if you deploy with `helm template` or Argo CD, which cannot see that the chart's Secret exists.
existingSecret: ""

controller:
  # 1, 3 or 5. Three tolerate the failure of one.
  replicas: 3
  # Controller pods run no daemon and pass their probes, for a recovery or restore. No job starts meanwhile.
  maintenance: false
  # "required" gives each controller a machine of its own; "preferred" lets them share one.
  antiAffinity: required
  # Each controller's own volume; every commit waits for it. Neither value can change after install.
  storage:
    size: 20Gi
    className: ""
  resources:
    requests: {cpu: "1", memory: 2Gi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  annotations: {}
  # Options of muster-controller, as NAME: "VALUE".
  options: {}
  # As in a pod and its container: for the credentials of S3, the console's OIDC secret, or HTTPS_PROXY.
  env: []
  volumes: []
  volumeMounts: []
  serviceAccountAnnotations: {}
  # A pod's metadata and spec, merged into the chart's. Its container is named "controller".
  podTemplate: {}

api:
  serviceType: ClusterIP
  # Such as the one with which a cloud makes a load balancer internal.
  serviceAnnotations: {}
  # DNS names or IP addresses for the controllers' certificates, such as a load balancer's. The Services' names are always there.
  tlsNames: []

console:
  serviceType: ClusterIP
  serviceAnnotations: {}
  # https://HOST[:PORT] at which browsers reach the console.
  url: ""
  # A kubernetes.io/tls Secret with a certificate for that host; empty means the controller's own certificate.
  tlsSecret: ""

login:
  replicas: 1
  # Another image than the one above, such as one with editors and compilers.
  image: ""
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  # As in a pod and its container.
  annotations: {}
  env: []
  volumes: []
  volumeMounts: []
  # A pod's metadata and spec, merged into the chart's. Its container is named "login".
  podTemplate: {}
  # An SSH server on port 22 of the Service RELEASE-ssh. It takes users' sshKeys, their ~/.ssh/authorized_keys, and keys in LDAP.
  ssh:
    enabled: false
    serviceType: ClusterIP
    serviceAnnotations: {}
    # A Secret with the private key host-key. If empty, the chart creates one at install; set it if you set existingSecret.
    hostKeySecret: ""
    # Lines of sshd_config, which win over the chart's.
    config: ""

# A Secret with the key sssd.conf. Login and compute pods then run SSSD, and know the users of LDAP. Their images must have it.
sssdSecret: ""

# Drains the compute pods of a machine after `kubectl cordon`. This adds a ClusterRole that may list nodes.
# It is off by default, because some administrators may create nothing outside their namespace.
followCordons: false

# Takes each node's block and switches from the labels of its pod's machine. This adds a ClusterRole that may get nodes.
topology:
  enabled: false
  # The first that the machine has counts. Without any, the block is named after the pool.
  blockLabels:
    - nvidia.com/gpu.clique
    - accelerator.topograph.run/domain
    - network.topology.nvidia.com/accelerator
    - topology.k8s.aws/ultraserver-id
    - cloud.google.com/gce-topology-subblock
    - oci.oraclecloud.com/rdma.local_block_id
  # Each list goes from the top of the network to the leaf. The one of which the machine has the most labels counts.
  switchLabels:
    - [fabric.topograph.run/tier-4, fabric.topograph.run/tier-3, fabric.topograph.run/tier-2, fabric.topograph.run/tier-1, fabric.topograph.run/tier-0]
    - [network.topology.nvidia.com/core, network.topology.nvidia.com/spine, network.topology.nvidia.com/leaf]
    - [network.topology.nvidia.com/datacenter, network.topology.nvidia.com/spine, network.topology.nvidia.com/block]
    - [topology.k8s.aws/network-node-layer-1, topology.k8s.aws/network-node-layer-2, topology.k8s.aws/network-node-layer-3, topology.k8s.aws/network-node-layer-4]
    - [cloud.google.com/gce-topology-block, cloud.google.com/gce-topology-subblock]
    - [oci.oraclecloud.com/rdma.hpc_island_id, oci.oraclecloud.com/rdma.network_block_id, oci.oraclecloud.com/rdma.local_block_id]
    - [topology.nebius.com/tier-2, topology.nebius.com/tier-1]

# Compute pods, by the name of their pool. A pool takes every key of poolDefaults, and needs maxNodes, cpus and memory:
#
#   pools:
#     gpu:
#       maxNodes: 8
#       cpus: 92
#       memory: 900Gi
#       gpus: 8
#       gpuType: h100
#       extraResources: {rdma/rdma_shared_device_a: 1}
#       capabilities: [SYS_RESOURCE, PERFMON]
#       tolerations: [{key: nvidia.com/gpu, operator: Exists}]
#
# cpus, memory and gpus are both the pod's limits and the node shape that the scheduler plans with. cpus is a whole number.
# Leave some of a machine to the kubelet and DaemonSets: a pod with 96 CPUs never fits a machine with 96.
pools: {}

poolDefaults:
  # Pods that stay without work. For a fixed size, set it to maxNodes.
  minNodes: 0
  # A pod without work is deleted after this time.
  idleTime: 10m
  # A pod must have joined within this time, which includes a new machine's start and the image's download.
  bootTimeout: 10m
  gpus: 0
  # The chip's name in lower case, such as h100 for an NVIDIA H100.
  gpuType: ""
  # The extended resource under which the device plugin offers GPUs.
  gpuResource: nvidia.com/gpu
  # Other limits of the pod, such as rdma/ib: 1.
  extraResources: {}
  # As in a pod, such as {name: imex, resourceClaimTemplateName: imex-channel}. The node's container gets all of them.
  resourceClaims: []
  # Added to the runtime's default capabilities. With SYS_RESOURCE, jobs can lock any amount of memory, as RDMA needs. With
  # PERFMON, the agent can tell a rank that spins from one that computes. Pod Security "baseline" allows neither.
  capabilities: []
  # For --constraint.
  features: []
  # The bound of /dev/shm, which counts as the pod's memory; empty means all of that memory.
  shmSize: ""
  # The time that an evicted pod has. Its jobs must save within it.
  gracePeriodSeconds: 120
  # Lets jobs use --container-image. This makes the pods privileged. With NVIDIA GPUs, their image needs nvidia-ctk.
  runsContainers: false
  # Another image than the one above, such as one with CUDA and PyTorch as its base.
  image: ""
  # Options of muster-agent, as NAME: "VALUE".
  options: {}
  # Added to two that keep cluster-autoscaler and Karpenter from evicting the pod; the same key here overrides them.
  annotations: {}
  # As in a pod and its container.
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  runtimeClassName: ""
  volumes: []
  volumeMounts: []
  # Jobs get these as defaults, except values from Secrets and the agent's own settings.
  env: []
  # A pod's metadata and spec, merged into the chart's. Its container is named "node".
  podTemplate: {}

# The container image of jobs that name none. Every pool then needs runsContainers.
jobImage: ""

# The users of all pods, such as {name: alice, uid: 1000, sshKeys: ["ssh-ed25519 AAAA…"]}. gid defaults to the uid.
users: []
# Further groups, such as {name: physics, gid: 2000, members: [alice]}.
groups: []

# A ReadWriteMany volume at mountPath in login and compute pods. It holds the users' home directories.
# Required: existingClaim, or size for a new claim, or ephemeral.
sharedVolume:
  mountPath: /home
  existingClaim: ""
  size: ""
  className: ""
  # Gives each pod an empty directory of its own instead. What jobs write there, output and checkpoints too, is deleted with the pod.
  ephemeral: false

# Further sections of the cluster file (docs/operator/configuration.md): partitions, settings, licenses, topology, qos, accounts, users.
# Without partitions, all pools are in the partition "main".
configuration: {}

metrics:
  # Serves /metrics on port 7811 of controller and compute pods, without authentication, and adds prometheus.io annotations.
  enabled: false
  # For the Prometheus Operator.
  podMonitor:
    enabled: false
    labels: {}
