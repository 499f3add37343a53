# nfpm's configuration of the package "muster". package.sh sets the variables and lays out usr/.
name: muster
arch: ${ARCH}
version: ${PACKAGE_VERSION}
version_schema: none
release: "1"
section: admin
priority: optional
maintainer: ${MAINTAINER}
license: Apache-2.0
description: |
  Slurm-compatible workload manager for AI training
  The controller, the node agent, the muster command and their systemd units.
  Run "muster init" or "muster join" to set up a host. This package can be
  installed beside Slurm; muster-slurm adds sbatch, srun and the others to PATH.
contents:
  - {src: usr, dst: /usr, type: tree}
scripts:
  postinstall: files/postinstall.sh
  preremove: files/preremove.sh
  postremove: files/postremove.sh
rpm:
  buildhost: localhost
overrides:
  # Only muster-gpu and muster-pmix need the C library.
  deb:
    depends: ["libc6 (>= ${GLIBC})"]
    # Containers need a runtime, and .sqsh images need squashfs-tools.
    recommends: ["crun | runc", squashfs-tools]
    # The programs in /usr/share/muster/site need Python, and the power fence needs the last two.
    suggests: [muster-slurm, libpmix2, python3, fence-agents, ipmitool]
    contents:
      - {src: usr, dst: /usr, type: tree}
      - {src: files/lintian-overrides, dst: /usr/share/lintian/overrides/muster, file_info: {mode: 0644}}
  rpm:
    depends: ["glibc >= ${GLIBC}"]
    recommends: [crun, squashfs-tools]
