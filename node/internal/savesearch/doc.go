// Package savesearch watches the processes of a job. It says where their saves may be if the job declares no
// directory, and whether a checkpoint is theirs.
//
// Files do not tell who wrote them. So a checkpoint counts only if a process of the job had one of its files open for
// writing, or if the job wrote enough bytes at the time of the save. The bytes of a program that has exited are known from
// its parent, or from the total of its step.
//
// It is called by package ledger on an attempt's first node. It reads only /proc, and never the job's files.
package savesearch
