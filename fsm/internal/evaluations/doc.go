// Package evaluations counts the verified checkpoints of a training, announces them, and decides which ones get an
// evaluation job. Only Apply calls it.
//
// Invariants:
//
//   - A save gets its number once. The number and the job are stored by the command that decides on them, so neither a
//     failover nor a repeated report can submit a second job.
//   - A training has at most its backlog of unfinished evaluation jobs, and one more checkpoint that waits.
//   - A full backlog only postpones an evaluation, as long as its checkpoint stays on disk and in the ledger.
//   - A checkpoint waits only while the training or one of its evaluations is unfinished, so every pin ends.
//   - An evaluation does not complete if another save has taken the path of its checkpoint.
package evaluations
