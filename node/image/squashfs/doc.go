// Package squashfs hashes, unpacks and writes enroot's .sqsh images with squashfs-tools, as the calling user.
//
// Invariant: unpacking writes only below its destination. unsquashfs ensures that since version 4.5.1 (CVE-2021-40153,
// CVE-2021-41072), and Landlock enforces it on Linux 5.19 and later. With neither, only root is refused, because many
// distributions have such a version, some of them patched.
package squashfs
