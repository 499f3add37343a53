// Package nss resolves users and groups through the Name Service Switch. It is the only place in Muster that looks them up.
//
// Muster's programs are built without cgo, so they cannot call the C library. Entries of /etc/passwd and /etc/group are read
// directly, which starts no process; everything else (LDAP, SSSD, NIS, systemd) is asked of getent(1).
//
// Invariants:
//   - A lookup returns within a bounded time, and concurrent lookups of one key share one query.
//   - getent reports an unknown user and an unreachable directory with the same exit code. So the last good answer is kept when a
//     user or group from the directory disappears, for at most a day.
//   - A list of groups never silently lacks those of an unreachable directory, as far as an earlier answer or the user's own
//     entry can show that.
//   - A name is never passed to getent as an option or as a number.
//
// It is not meant for other programs.
package nss
