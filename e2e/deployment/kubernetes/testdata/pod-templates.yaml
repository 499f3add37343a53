# Goes on top of every-value.yaml.
controller:
  env: [{name: HTTPS_PROXY, value: "http://proxy.invalid:3128"}]
  volumes: [{name: s3, secret: {secretName: s3}}]
  volumeMounts: [{name: s3, mountPath: /etc/muster-s3}]
  serviceAccountAnnotations: {example.invalid/role: "1"}
  podTemplate:
    spec:
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway}]
      containers:
        - name: controller
          ports: [{containerPort: 7800, hostPort: 7800}]
api: {tlsNames: [api.muster.invalid, "2001:db8::1"]}
login:
  podTemplate:
    spec:
      securityContext: {supplementalGroups: [20000000]}
      containers:
        - name: login
          livenessProbe: null
          env: [{name: GREETING, $patch: delete}]
pools:
  gpu:
    podTemplate:
      metadata:
        labels: {team: "007"}
        annotations: {karpenter.sh/do-not-disrupt: null}
      spec:
        hostNetwork: true
        schedulerName: gang
        tolerations: [{key: other, operator: Exists}]
        initContainers: [{name: network, image: network, restartPolicy: Always}]
        containers:
          - {name: exporter, image: exporter}
          - name: node
            securityContext: {runAsGroup: 0}
            resources: {limits: {example.invalid/nic: 8}}
            env:
              - {name: NCCL_IB_HCA, valueFrom: {secretKeyRef: {name: site, key: hca}}}
              - {name: NCCL_NET, value: "a: {{ b }} # c"}
            volumeMounts:
              - {name: fast, mountPath: /scratch}
              - {name: scratch, mountPath: /local}
        volumes:
          - {name: fast, emptyDir: {}}
          - {name: scratch, hostPath: {path: /mnt/nvme}}
          - {name: shm, emptyDir: {sizeLimit: 1Gi}}
