# Turns on every part of the chart. Several texts would be numbers, booleans or YAML if they were not quoted.
image: registry.invalid/muster:1
imagePullSecrets: ["123"]
clusterName: "007"
controller:
  antiAffinity: preferred
  storage: {size: 1Gi, className: "true"}
  nodeSelector: {fast: "yes"}
  annotations: {example.invalid/controller: "1"}
  options: {log-level: "info"}
api: {serviceAnnotations: {example.invalid/api: "true"}}
console: {serviceAnnotations: {example.invalid/console: "true"}, url: "https://muster.invalid", tlsSecret: "1e3"}
login:
  annotations: {example.invalid/login: "1"}
  env: [{name: GREETING, value: "a: b # c"}]
pools:
  cpu: {maxNodes: 100, cpus: 4, memory: 8Gi}
  gpu:
    minNodes: 1
    maxNodes: 8
    cpus: 96
    memory: 1Ti
    gpus: 8
    gpuType: "4090"
    features: ["no", ib]
    extraResources: {rdma/ib: 1}
    capabilities: [SYS_RESOURCE]
    resourceClaims: [{name: "0", resourceClaimTemplateName: imex-channel}]
    env:
      - {name: NCCL_IB_HCA, value: mlx5}
      - {name: PASSWORD, valueFrom: {secretKeyRef: {name: site, key: password}}}
      - {name: URL, value: "https://me:$(PASSWORD)@site.invalid"}
      - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
    shmSize: 64Gi
    gracePeriodSeconds: 600
    image: registry.invalid/muster-cuda:1
    options: {reboot-program: "/opt/$(HOME): #x"}
    annotations: {example.invalid/evict: "false"}
    nodeSelector: {gpu: "true"}
    tolerations: [{key: nvidia.com/gpu, operator: Exists}]
    volumes: [{name: scratch, emptyDir: {}}]
    volumeMounts: [{name: scratch, mountPath: /scratch}]
poolDefaults: {runsContainers: true, idleTime: 5m}
jobImage: "registry.invalid#pytorch:2"
users:
  - {name: alice, uid: 1000}
  - {name: "null", uid: 20000000, gid: 2000}
groups:
  - {name: physics, gid: 2000, members: [alice]}
sharedVolume: {size: 1Ti}
configuration:
  settings: {priority: {fair_share_weight: 10000000}}
metrics: {enabled: true}
