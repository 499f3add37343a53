// Package imagecache keeps a node's unpacked container images. It runs muster-container as the job's user to resolve and fetch them.
//
//	DIR/                        the agent's, 0711
//	DIR/index/UID-DIGEST.json   the agent's, 0700: one record for each complete image; its time is the last use
//	DIR/UID/                    the user's, 0700
//	DIR/UID/DIGEST/rootfs       an image
//	DIR/UID/digests/            the remembered digests of squashfs files
//
// Invariants:
//   - An image exists when its record does. The record is written after the files and removed before them, so a crash leaves only
//     files without a record, which the next agent deletes.
//   - Images and the reservations of running fetches together stay within the bound. An image that is pinned, or whose root a
//     container has locked, is never evicted. Of the others the least recently used goes first.
//   - A user's steps fetch one digest once. Users share nothing, so knowing a digest gives no access to an image.
//   - The agent reads no file of a user, and follows no link when it deletes. It does not trust what muster-container says, because
//     the user controls that process.
package imagecache
