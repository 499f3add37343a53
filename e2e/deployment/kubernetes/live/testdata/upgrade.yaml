# A new image, and three pools whose nodes cannot come up.
image: localhost/muster:new
pools:
  huge: {maxNodes: 1, cpus: 4096, memory: 1Gi, bootTimeout: 10s, idleTime: 10s}
  absent: {maxNodes: 1, cpus: 1, memory: 1Gi, image: "localhost/absent:1", idleTime: 10s}
  crash: {maxNodes: 1, cpus: 1, memory: 1Gi, options: {no-such-option: "1"}, idleTime: 10s}
configuration:
  partitions:
    - {name: main, nodes: "cpu-[1-4]", default: true}
    - {name: full, nodes: "full-[1-2]"}
    - {name: aside, nodes: aside-1}
    - {name: huge, nodes: huge-1}
    - {name: absent, nodes: absent-1}
    - {name: crash, nodes: crash-1}
