image: muster:test
pools:
  cpu: {maxNodes: 4, cpus: 1, memory: 1Gi, idleTime: 3s, features: [small]}
users: [{name: alice, uid: 1000}]
groups: [{name: physics, gid: 2000, members: [alice]}]
sharedVolume: {size: 1Gi}
metrics: {enabled: true}
