# Programs that submit jobs, for e2e/slurm/clients.
channels: [conda-forge, nodefaults]
dependencies:
  - python=3.12
  - submitit=1.5.4
  - dask-jobqueue=0.9.0
  - distributed=2026.8
  - parsl=2026.4.20
