// Package storage tests outages of file systems and of the name service on a real local cluster. Each node has a mount namespace of
// its own, inside one that the test makes, so the machine's mounts and its /etc are never changed. The tests need root.
package storage
