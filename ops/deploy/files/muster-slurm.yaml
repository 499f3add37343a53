# nfpm's configuration of the package "muster-slurm". package.sh sets the variables and lays out usr/.
name: muster-slurm
arch: all
version: ${PACKAGE_VERSION}
version_schema: none
release: "1"
section: admin
priority: optional
maintainer: ${MAINTAINER}
license: Apache-2.0
description: |
  Slurm-named commands for Muster
  Puts sbatch, srun, squeue and the other Slurm-compatible commands of the
  Muster workload manager into /usr/bin, in place of Slurm's own.
contents:
  - {src: usr, dst: /usr, type: tree}
rpm:
  buildhost: localhost
overrides:
  deb:
    depends: ["muster (>= ${PACKAGE_VERSION}-1)"]
    conflicts: [slurm-client, slurm-client-emulator, slurm-smd-client]
  rpm:
    depends: ["muster >= ${PACKAGE_VERSION}-1"]
    conflicts: [slurm, slurm-ohpc]
