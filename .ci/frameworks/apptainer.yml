# Apptainer, for e2e/rootless and e2e/containers.
channels: [conda-forge, nodefaults]
dependencies:
  - apptainer=1.4
