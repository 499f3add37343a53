package history

import (
	"encoding/json"
	"fmt"
	"os"
	"time"
)

// Record is everything that the checkers see.
type Record struct {
	Seed uint64
	// Controllers and Nodes are the names of the hosts.
	Controllers, Nodes []string
	Requests           []Request
	// Jobs are the workload's jobs at the end of the run.
	Jobs []Job
	// Events are the lines of the jobs' own logs, in order of time.
	Events      []Event
	Digests     []Digest
	Quarantines []Quarantine
	Faults      []Fault
	Charges     []Charge
	// Healed is when the last fault had been repaired.
	Healed time.Time
	// Problems are steps of the workload that the cluster refused, or had not completed at the deadline.
	Problems []string
}

// Save writes the record as JSON.
func (r Record) Save(path string) error {
	data, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return fmt.Errorf("encode the history: %w", err)
	}
	return os.WriteFile(path, data, 0o644)
}

// Verb is what a request asks for.
type Verb string

// The verbs. Update sets a job's comment.
const (
	Submit  Verb = "submit"
	Hold    Verb = "hold"
	Release Verb = "release"
	Cancel  Verb = "cancel"
	Update  Verb = "update"
	Read    Verb = "read"
)

// Outcome is Done, Unknown, or the reason of a refusal.
type Outcome string

// The outcomes that the checkers expect.
const (
	Done Outcome = "done"
	// Unknown means that no answer came. The request may take effect at any later time, or never.
	Unknown    Outcome = "unknown"
	JobEnded   Outcome = "JOB_ENDED"
	JobUnknown Outcome = "JOB_UNKNOWN"
)

// Request is one request of a client, from its first try to the end of its last.
type Request struct {
	Client int
	Verb   Verb
	// Name is the job's name. The workload never asks for two jobs of one name.
	Name string
	// JobID is the job that was addressed, or that a submission returned.
	JobID uint32
	// Comment is what an update sets. No two updates set the same.
	Comment string `json:",omitempty"`
	// IsRepeat marks an acknowledged request that is sent again, with its request id or idempotency key. It must change nothing.
	IsRepeat     bool `json:",omitempty"`
	Call, Return time.Time
	Outcome      Outcome
	// Seen is the answer to a read.
	Seen JobView `json:",omitzero"`
}

// JobView is the part of a job that requests change.
type JobView struct {
	IsHeld, IsCancelled bool
	Comment             string
}

// Role is a job's purpose in the workload.
type Role string

// The roles. A job's name is "chaos-ROLE-SUFFIX".
const (
	// Trainer runs on several nodes, and saves checkpoints until the run ends.
	Trainer Role = "trainer"
	// Stage is part of a pipeline.
	Stage Role = "stage"
	// Urgent preempts other jobs.
	Urgent Role = "urgent"
	// Reserved runs in a reservation that lends its node, so it may preempt too.
	Reserved Role = "reserved"
	// Target never starts. The clients hold, release, update and cancel it.
	Target Role = "target"
)

// Completed is the State of a job that has succeeded.
const Completed = "COMPLETED"

// Job is a job as Muster reports it, with what the workload asked for.
type Job struct {
	ID   uint32
	Name string
	Role Role
	// State is in Slurm's words, and Reason explains it.
	State, Reason string
	Attempts      []Attempt `json:",omitempty"`
	Restarts      []Restart `json:",omitempty"`
	Constraints
}

// Restart is a restart on request.
type Restart struct {
	// Attempt is the job's last one when the request was accepted.
	Attempt int
	// FromStep is the step of a rollback; 0 if it is none.
	FromStep int `json:",omitempty"`
}

// Constraints are what the workload asked of a job.
type Constraints struct {
	// Keep is the job's --checkpoint-keep.
	Keep int `json:",omitempty"`
	// After is the job that must have succeeded before this one starts.
	After uint32 `json:",omitempty"`
	// ReservedNode is the only node of the job's reservation.
	ReservedNode string `json:",omitempty"`
	// ElasticUpTo is the largest size of an elastic job; 0 for other jobs.
	ElasticUpTo int `json:",omitempty"`
}

// The failure classes that the checkers treat specially.
const (
	Preemption = "PREEMPTION"
	UserCode   = "USER_CODE"
	Requeued   = "REQUEUED"
)

// Attempt is an attempt that Muster has started.
type Attempt struct {
	Number int
	Nodes  []string
	// Start and End are in state time. End is zero while the attempt runs.
	Start, End time.Time
	// Failure is the failure class, or empty. Message explains it.
	Failure, Message string
	PreemptedBy      uint32
	// Notice is the cause of the attempt's notice, or empty.
	Notice string `json:",omitempty"`
}

// Digest is one controller's digest of its state at a revision.
type Digest struct {
	Controller, Revision, Value string
}

// Quarantine says why a controller stopped serving.
type Quarantine struct {
	Controller, Message string
}

// Charge is a hardware failure that Muster has attributed to a node.
type Charge struct {
	Node string
	// Time is in state time.
	Time    time.Time
	JobID   uint32
	Message string
}

// Fault is an entry in the journal of faults.
type Fault struct {
	Kind string
	// Hosts are the affected hosts. A partition names the host that is cut off, and then its peers.
	Hosts  []string
	Detail string
	// IsMild marks a fault that alone must cost no node its lease, such as a partition that leaves a relay.
	IsMild bool `json:",omitempty"`
	// End is zero if the fault was never repaired.
	Start, End time.Time
}
