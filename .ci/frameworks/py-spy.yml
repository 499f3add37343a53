# Shows the stacks of a hung job, for e2e/training/pytorch.
channels: [conda-forge, nodefaults]
dependencies:
  - py-spy=0.4
