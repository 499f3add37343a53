package sched

import (
	"github.com/muster-hpc/muster/proto/fabric"
	"github.com/muster-hpc/muster/proto/wiring"
)

// Time is a point in time in milliseconds since 1970 UTC.
type Time int64

// Never is later than every other Time.
const Never Time = 1<<63 - 1

// Unlimited is the time limit, in seconds, of a job that has none.
const Unlimited uint32 = 1<<32 - 1

// JobID is a job's number, from 1. Jobs submitted later have higher ids: the submit order.
type JobID uint32

// NodeID is a node's number, from 1.
type NodeID uint32

// NodeState says whether new work may be placed on a node.
type NodeState uint8

// States of a node for the planner.
const (
	// NodeUp takes new work.
	NodeUp NodeState = iota
	// NodeDrained takes no new work; what runs there goes on.
	NodeDrained
	// NodeDown is lost.
	NodeDown
)

// Node is a machine as the planner sees it.
type Node struct {
	ID    NodeID
	Name  string
	Epoch uint32
	State NodeState
	// Reason is why it is drained or down, as its operator wrote it; for sentences.
	Reason string
	// AgentAway and Untested say why a node has the state NodeDrained without having been drained. They affect only messages.
	AgentAway, Untested bool
	// CPUs are numbered from 0.
	CPUs     uint32
	Cores    wiring.Cores
	Sockets  uint32
	MemoryMB uint64
	// GPUs has the type of each GPU by its index; an empty string stands for an index that is missing.
	GPUs []string
	// UsedCPUs, UsedGPUs and UsedMemoryMB are owned by attempts, also by ended ones whose cleanup is not confirmed.
	UsedCPUs     Mask
	UsedGPUs     Mask
	UsedMemoryMB uint64
	// LentCPUs are those of UsedCPUs that a suspended claim has lent to another: they are free when both have ended.
	LentCPUs Mask
	// UnusableCPUs and UnusableGPUs get no new work because of what checks found; Faults is the sentence that says what, for sentences.
	UnusableCPUs Mask
	UnusableGPUs Mask
	Faults       string
	// Degraded nodes are usable, but others are preferred; so are DegradedGPUs, and the nodes that have some.
	Degraded     bool
	DegradedGPUs Mask
	// Wiring has the GPUs by index, and NearCPUs the CPUs close to each; nil where that is not known.
	Wiring   wiring.Topology
	NearCPUs []Mask
	// Gres are the other devices; UsedGres is owned of them, by name.
	Gres     []Gres
	UsedGres []GresShare
	// Owners is the number of attempts that own something here; a whole-node job needs 0.
	Owners int
	// Block names the nodes with the fastest network among them; empty if it is in none.
	Block string
	// Features are what constraints ask for.
	Features []string
	// TmpDiskMB is the size of its file system for temporary files.
	TmpDiskMB uint64
	// Switches is the way from the top of the network to the node's own switch, by name; empty if it is not known.
	Switches []string
	// Profile names what should be equal within a gang: driver, firmware, image.
	Profile string
	// Suspect nodes were not heard of for a while, says the cluster: nothing new is placed there. See also View.SetSuspect.
	Suspect bool
	// Power is its state within its pool; the zero value if it is in none.
	Power Power
}

// Partition is a named set of nodes with limits.
type Partition struct {
	Name  string
	Nodes []NodeID
	// Tier orders partitions: jobs of a higher tier are considered first.
	Tier uint32
	Down bool
	// Exclusive gives every job whole nodes.
	Exclusive bool
	// MaxNodes bounds the nodes of a job; 0 means no bound.
	MaxNodes uint32
	// MaxTimeS bounds the time limit of a job in seconds; 0 means no bound.
	MaxTimeS uint32
	// DefaultMemoryPerCPUMB is charged where a job asks for no memory; 0 charges none.
	DefaultMemoryPerCPUMB uint64
	// MaxCPUsPerNode bounds the CPUs that its jobs have of one node, and so does MaxCPUsPerSocket times the sockets; 0 means no bound.
	MaxCPUsPerNode, MaxCPUsPerSocket uint32
	// Network has the hard rules for the nodes of each job; nil if there are none. It is replaced, never changed.
	Network *fabric.Rules
}

// Job is a job that waits.
type Job struct {
	ID JobID
	// Attempt is the number of the attempt that a placement would begin.
	Attempt uint32
	// Partitions in order of preference.
	Partitions []string
	// Barred, if not empty, says why it may use none of them.
	Barred   string
	Priority uint32
	// TimeLimitS in seconds, or Unlimited.
	TimeLimitS uint32
	// TimeMinS is the shortest limit that it accepts in order to start sooner; 0 if only TimeLimitS will do.
	TimeMinS uint32
	// Leeway says which bounds in time may cut its attempt short.
	Leeway  Leeway
	Request Request
	// Held by: 0 not held, 1 its user, 2 an operator or the cluster itself.
	Held uint8
	// Cleaning: not all nodes have confirmed cleanup of its last attempt.
	Cleaning bool
	// BeginAt is asked by the user; 0 if not.
	BeginAt Time
	// RetryAt is the end of a back-off after launch failures; 0 if none.
	RetryAt Time
	// Ahead puts it before all others of its tier.
	Ahead bool
	// Elements is the number of equal jobs that this one stands for and that may start now: elements of an array. 0 means 1.
	Elements uint32
	// Draws are the quotas that it counts against.
	Draws []Draw
	// Windows names reservations in which it may run. With Windowed it runs in one of them, tried in this order, and nowhere else.
	Windows  []string
	Windowed bool
	// Displaced: it lost a node of its reservation to a failure, a drain or maintenance, and so may use the reservation's spares.
	Displaced bool
	// Preempts names the kinds of claims that it may preempt. PreemptS is how many GPU-seconds of work may still be
	// lost for it; with 0 it preempts none.
	Preempts []string
	PreemptS uint64
	// Kind is one that its own claim will be of; empty if none is known. Who preempts that need not wait for this job to begin.
	Kind string
	// Rank lets it preempt claims of its own Kind that have a lower one. A job or claim with 0 takes no part in that.
	Rank uint32
	// Keep is what it still has of its last attempt; nil if nothing. It restarts there, and is not placed in any other way.
	Keep *Keep
	// Shown is the reason that the cluster shows now: Decisions.Changes leaves it out where it still holds.
	Shown Reason
}

// Claim is the allocation of a running job: what its attempt owns until it ends.
type Claim struct {
	Job JobID
	// End is the latest time at which its limit ends it; Never if it has no limit.
	End    Time
	Groups []Group
	// Yields is how it is preempted; nil if it cannot be.
	Yields *Yield
	// Window is the reservation in which it runs; empty if none.
	Window string
	// Partition is where it was placed, and ExclusiveUser as in its Request.
	Partition, ExclusiveUser string
	// Draws are the quotas that it counts against until its end, and Use is for how much.
	Draws []Draw
	Use   Use
}

// Yield says which jobs may preempt a claim, when and how.
type Yield struct {
	// Kinds are what it is of: a job that names one of these in Preempts may have its nodes.
	Kinds []string
	// Rank is as in Job.
	Rank uint32
	// Loans are the reservations whose nodes it has on loan: so may a job that runs in one of these. With Within only jobs that run in that one may.
	Loans  []string
	Within string
	// From is when it may be ended first.
	From Time
	// GraceS is the time in seconds between the notice and the end.
	GraceS uint32
	// SavedAt is from when on its work is lost: its newest checkpoint, or its start.
	SavedAt Time
	// Cancelled claims are not queued again: all their work is lost, from Started on.
	Cancelled bool
	Started   Time
	// For is the job for which it is already being preempted; 0 if none.
	For JobID
	// Suspends: it is not ended, but lends its CPUs and keeps all else. Suspended: it stands still already.
	Suspends, Suspended bool
}

// Use is what jobs have together.
type Use struct {
	Jobs, Nodes, CPUs, GPUs, MemoryMB uint64
	// Units are of a licence.
	Units uint64
	// GPUSeconds and CPUSeconds are what was used and what running jobs may use until their time limits.
	GPUSeconds, CPUSeconds uint64
}

// NoLimit as a bound of a quota bounds nothing.
const NoLimit = ^uint64(0)

// Quota bounds what some jobs have together: those of an account, a user or a quality of service, or those that hold a licence.
type Quota struct {
	// Name is unique, and used in sentences: "account physics", "user ann in account physics", "licence matlab".
	Name string
	// Code is the reason of those that wait for it.
	Code Code
	// Most is the bound, Used what claims have now.
	Most, Used Use
	// CountsNodesOnce says that a node which several of its jobs share is in Used only once, and costs a further job nothing.
	CountsNodesOnce bool
	// Each is the bound for one job, if BoundsEach.
	Each       Use
	BoundsEach bool
	// EachNode is the bound for one job's CPUs, GPUs and memory on its average node, if BoundsEachNode.
	EachNode       Use
	BoundsEachNode bool
	// Exhausted, if not empty, says why no job starts under it.
	Exhausted string
}

// Draw is what a job takes of a quota.
type Draw struct {
	// Quota is its name. Jobs, nodes, CPUs, GPUs and memory follow from the placement, and seconds from that and the time limit.
	Quota string
	// Units of a licence.
	Units uint64
	// Partition, if not empty, is the only one in which the job counts against it.
	Partition string
}

// Span is a time from Start up to End.
type Span struct{ Start, End Time }

// Window is an advance reservation: nodes that are kept for some jobs for a time.
type Window struct {
	Name string
	// Spans are its times, ascending: the present or next one, and those that follow within the time that is planned.
	Spans []Span
	// Recurs: they go on like that for ever.
	Recurs bool
	Nodes  []NodeID
	// Maintenance shares no node with jobs of other reservations.
	Maintenance bool
	// Flex lets its jobs begin before and end after it, and use other nodes too.
	Flex bool
	// Lend lets others use what is free there; they can be preempted at once.
	Lend bool
	// Spares is how many of its nodes stay free for its jobs that lose one.
	Spares uint32
	// LendsUpToS, if not 0, restricts Lend to jobs whose Request.LeavesWithinS is at most this.
	LendsUpToS uint32
	// AnyNodes lets its jobs use other nodes too.
	AnyNodes bool
	// Shares, if not nil, has for each of Nodes the part that is reserved.
	Shares []Share
	// Licenses are the units that it keeps of licences.
	Licenses []Draw
	// ClaimOf is empty, or names the reservation that waits for these nodes to replace failed ones. Apply knows no claims,
	// and caps no job at one.
	ClaimOf string
}

// Share is the part of a node that an advance reservation has.
type Share struct{ CPUs, GPUs uint32 }

// Preemption is the decision to preempt claims for a job.
type Preemption struct {
	Job     JobID
	Attempt uint32
	// Victims are ended in this order; Nodes are those that the job will have.
	Victims []JobID
	Nodes   []NodeID
}

// Group is a run of nodes with the same devices, in rank order.
type Group struct {
	Nodes    []NodeID
	CPUs     Mask
	GPUs     Mask
	MemoryMB uint64
	// Tasks on each node.
	Tasks uint32
	// Gres are other devices on each, in the order of names.
	Gres []GresShare
	// Component of a heterogeneous job, from 0.
	Component uint32
}

// Gres is a number of generic resources of a name and type on a node. Empty types of requests mean any. The units of a node are numbered by
// name, in the order of its entries.
type Gres struct {
	Name, Type string
	Count      uint32
}

// GresShare is units of one name: bit i of the mask is unit i.
type GresShare struct {
	Name  string
	Units Mask
}

// Placement is the decision to start a job.
type Placement struct {
	Job       JobID
	Attempt   uint32
	Partition string
	// Element counts the placements of the same Job in one pass from 0.
	Element uint32
	// Window is the reservation that it runs in; empty if none.
	Window string
	Groups []Group
	// Epochs of the nodes in rank order, as the planner knew them.
	Epochs []uint32
	// Spares are nodes that the job has without running there: no tasks. SpareEpochs are theirs.
	Spares      []Group
	SpareEpochs []uint32
	// Suspends are the claims whose CPUs it borrows.
	Suspends []JobID
	// TimeLimitS is the lowered time limit with which the job starts; 0 if it has its own.
	TimeLimitS uint32
}

// Code is why a job waits.
type Code uint8

// Codes, in the words of Slurm's reasons.
const (
	// None: not considered yet.
	None Code = iota
	// Resources: the first of its partition that does not fit now.
	Resources
	// Priority: jobs in front of it wait for the same nodes.
	Priority
	// HeldUser: held by its user.
	HeldUser
	// HeldAdmin: held by an operator or by the cluster.
	HeldAdmin
	// BeginTime: its begin time has not come.
	BeginTime
	// NodeNotAvail: nodes that it needs are down or drained.
	NodeNotAvail
	// PartitionDown: its partition is down.
	PartitionDown
	// PartitionNodeLimit: it asks for more nodes than its partition allows.
	PartitionNodeLimit
	// PartitionTimeLimit: it asks for more time than its partition allows.
	PartitionTimeLimit
	// Backoff: launches failed, or it queued itself again soon after its start; it waits before the next try.
	Backoff
	// Cleaning: cleanup of an earlier attempt is not confirmed.
	Cleaning
	// BadConstraints: the cluster as configured can never run it.
	BadConstraints
	// Dependency: what it depends on has not happened.
	Dependency
	// DependencyNever: it never will.
	DependencyNever
	// Licenses: the units of a licence are in use.
	Licenses
	// InReservation: its reservation has not begun, or has no nodes free.
	InReservation
	// ReservationDeleted: there is no such reservation any more.
	ReservationDeleted
	// ArrayLimit: as many elements of its array run as may.
	ArrayLimit
	// AssociationLimit: a limit of its account or user is reached.
	AssociationLimit
	// QosLimit: a limit of its quality of service is reached.
	QosLimit
	// Deadline: it can't end before its deadline.
	Deadline
	// NodesStarting: it has its nodes, and some of them are still starting.
	NodesStarting
	// PoolUnavailable: it needs nodes of a pool that backs off after a failed request.
	PoolUnavailable
)

// Reason is why a job waits. An empty sentence stands for the code's standard sentence.
type Reason struct {
	Code     Code
	Sentence string
}

// Policy is how jobs may pass others that wait in front of them.
type Policy uint8

// Policies.
const (
	// Promises is conservative backfill: a job starts early only if it delays no backfill reservation.
	Promises Policy = iota
	// EASY: only the first job of each partition has a backfill reservation.
	EASY
	// FIFO: no job passes another of the same partition.
	FIFO
)

// Limits bound one pass. A pass that stops at Tests or Work is gone on with by the next: half of these is for the front of the order then,
// and the rest for where the last pass stopped; each pass considers at least one job, and the first of every partition.
type Limits struct {
	// Policy is how jobs may pass others that wait.
	Policy Policy
	// OnlyKeepers leaves out all jobs but those that keep nodes: the view does not have the whole queue yet.
	OnlyKeepers bool
	// Placements is the most jobs that are placed or for which nodes are requested.
	Placements int
	// Tests is the most jobs tried against the nodes; jobs that are refused because an equal one was do not count.
	Tests int
	// Work is the most node visits.
	Work int
	// Reservations is the most blocked jobs that get a backfill reservation, besides the first of each partition, which are as many at most.
	Reservations int
	// Refreshes is the most reservations without a start time that are searched for again in a pass.
	Refreshes int
}

// DefaultLimits are those of the leader. The placements fill a few log entries, and the next pass follows at once. Tests and Work keep a
// pass to tens of milliseconds however long the queue is. Each backfill reservation visits every node; docs/operator/simulator.md shows the
// cost of fewer. Few Refreshes keep the pass after one job's end short.
func DefaultLimits() Limits {
	return Limits{Placements: 512, Tests: 20_000, Work: 4_000_000, Reservations: 100, Refreshes: 2}
}
