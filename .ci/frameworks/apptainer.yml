# Apptainer, for e2e/jobs/rootless and e2e/jobs/containers.
channels: [conda-forge, nodefaults]
dependencies:
  - apptainer=1.4
