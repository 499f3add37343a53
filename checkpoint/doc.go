// Package checkpoint is the rules about checkpoints: which entry of a job's ledger it resumes from, whether an attempt got further than
// those before it, which job wrote an entry, which entries retention may remove, how often it pays to save, and where a job's time went. What the layouts of
// training frameworks look like, and when one is complete, is in checkpoint/layout; the files themselves are checkpoint/store's.
//
// Invariants: everything is pure: no clock, no randomness, no I/O, and no argument is changed (memo.go only remembers results). The same ledger gives the same answer on
// every controller: what fsm calls (Candidates, Advanced, Attribute, Excluded, Point) is integer arithmetic and ordered by committed facts. An entry
// of which nobody can tell whether it is complete never comes before one that is complete, and is never counted as progress.
//
// Apply stores what Attribute, OriginsAmongRivals and Excluded return, and they depend on how paths are divided into
// series (series.go, element.go, pattern.go, name.go): a change of their results needs a feature level.
//
// Called by fsm, rpc/server, the agent and the commands. It never looks at files, and it decides nothing for a job: fsm and the agent do.
//
// It is not meant for other programs.
package checkpoint
