// Package rootfs builds and reads the root directory of a container image, with the rights of the calling user.
//
// Invariants: no layer changes a file outside the root. Links are resolved as they would be inside the container, and every change
// then goes through os.Root, which refuses to leave the directory. All files belong to the user, who can read each file and change each
// directory. No file is setuid or setgid, and there are no devices, pipes or sockets.
package rootfs
