# For the machines of node_test.go. The pools "full" and "aside" have the chart's defaults.
image: localhost/muster:old
imagePullPolicy: Never
followCordons: true
controller:
  antiAffinity: preferred
  nodeSelector: {kubernetes.io/hostname: control}
  storage: {size: 1Gi}
  resources:
    requests: {cpu: "0", memory: 128Mi}
login:
  nodeSelector: {kubernetes.io/hostname: control}
  resources:
    requests: {cpu: "0", memory: 64Mi}
users:
  - {name: alice, uid: 1000}
sharedVolume: {size: 1Gi}
pools:
  cpu: {maxNodes: 4, cpus: 1, memory: 1Gi, idleTime: 10s, gracePeriodSeconds: 60}
  full: {maxNodes: 2, cpus: 1, memory: 1Gi}
  aside: {maxNodes: 1, cpus: 1, memory: 1Gi}
configuration:
  partitions:
    - {name: main, nodes: "cpu-[1-4]", default: true}
    - {name: full, nodes: "full-[1-2]"}
    - {name: aside, nodes: aside-1}
