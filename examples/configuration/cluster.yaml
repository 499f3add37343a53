# A cluster file with every section. See docs/operator/configuration.md.
#
#   muster apply -f cluster.yaml --dry-run

partitions:
  - name: main
    nodes: ALL
    default: true
    max_time: 7d
    default_time: 1h
    default_memory_per_cpu: 2G
  - name: debug
    nodes: n[1-2]
    max_time: 30m
    max_nodes: 2

settings:
  enforce_accounts: true  # without it no limit below applies
  kill_grace: 1m
  priority:
    fair_share_weight: 100000
    qos_weight: 10000
    age_weight: 1000

licenses:
  matlab: 20

topology:
  - name: spine
    switches: leaf[1-2]
  - name: leaf1
    nodes: n[1-2]
  - name: leaf2
    nodes: n[3-4]

qos:
  - name: urgent
    priority: 100
    preempts: [scavenger]
    limits: {job_time: 4h}
    user_limits: {gpus: 16}
  - name: scavenger
    preempt_mode: requeue
    usage_factor: 250  # thousandths

accounts:
  - name: science
    shares: 60
    qos: [normal, urgent, scavenger]
    limits: {gpus: 64, memory: 4T}
  - name: physics
    parent: science
    user_limits: {jobs: 20}
    users:
      - ann
      - {user: bob, shares: 2}
  - name: biology
    parent: science
    users: [ann, carla]

users:
  - name: ann
    default_account: physics
    admin_level: operator
