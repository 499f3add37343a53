# Ray, for examples/ray.
channels: [conda-forge, nodefaults]
dependencies:
  - python=3.12
  - ray-core=2.54
