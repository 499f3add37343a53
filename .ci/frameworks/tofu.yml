# OpenTofu, for ops/deploy/terraform.
channels: [conda-forge, nodefaults]
dependencies:
  - opentofu=1.11
