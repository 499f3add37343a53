// Package aside makes a job's checkpoint directories agree with its ledger, so that a program that picks its own checkpoint picks the
// one that the controllers chose. It moves torn, skipped and abandoned saves to a hidden directory, brings back those that count again,
// and corrects the pointers that name the newest save. It also keeps copies of saves that a restarted program may destroy.
//
// Invariants:
//   - No checkpoint is deleted or overwritten, and a pointer is kept before it is replaced. Only such copies and empty directories are removed.
//   - A response that only warns changes no file. BringBack does not ask, because it only undoes what was done before.
//   - Only a save that the ledger calls the job's own is set aside, and only while its files are as recorded.
//   - Every change takes effect by one rename, and the hidden name follows from the ledger's entry. There is no other state, so a call
//     that was interrupted is finished by the next one, on any node.
//
// It runs in the child process of package store, as the job's user. Except for a copy, the caller makes sure that no attempt of the
// job can write.
package aside
