package fsm

// Faults are bugs planted on purpose, one for each guarantee that tests must be able to see broken: a test of a guarantee
// counts only if it fails when the bug is there.
// They take effect only in builds without the tag "release", and the set is frozen:
// plant new bugs with `go test -overlay`. See package planted.
type Faults struct {
	// SkipRequestIDs executes a request again when its id comes again (breaks G1).
	SkipRequestIDs bool
	// IgnoreFence takes reports and orders of old placements and attempts for current ones (breaks G2).
	IgnoreFence bool
	// StartUnaccounted places and starts the next attempt while an earlier one is not accounted for (breaks G2).
	StartUnaccounted bool
	// EndOnSilence ends everything on a node that is not heard of (breaks G3).
	EndOnSilence bool
	// UnknownIsNoOp applies what it does not know as if nothing had been asked (breaks G8).
	UnknownIsNoOp bool
	// StepsShareDevices gives a step devices that another step has for itself.
	StepsShareDevices bool
	// PlaceUnusable places work on devices that are out of use because of a condition.
	PlaceUnusable bool
	// DrainWithoutLimit lets checks drain as many nodes as they like.
	DrainWithoutLimit bool
	// AcceptAccounted enters checkpoints of attempts that are accounted for (breaks G4).
	AcceptAccounted bool
	// ResumeTorn lets an attempt resume from a checkpoint that is not as it was entered (breaks G4).
	ResumeTorn bool
	// GiveKept gives devices that are kept for a job to others (breaks G2).
	GiveKept bool
	// IgnoreQuotas places jobs beyond what limits allow.
	IgnoreQuotas bool
	// ChargeTwice forgets until when an attempt was charged when it ends.
	ChargeTwice bool
	// IgnoreReservations places work on nodes that are reserved for others.
	IgnoreReservations bool
	// KeepFailedOutputs takes what an attempt published that did not end well for the job's outputs.
	KeepFailedOutputs bool
	// PreemptInVain ends attempts for jobs that do not need their nodes any more, and before their time to save is over.
	PreemptInVain bool
	// KeepPlacedElements leaves an element of an array where it was when it gets a record of its own, so that it runs twice.
	KeepPlacedElements bool
	// IgnoreThrottle places more elements of an array than may have nodes.
	IgnoreThrottle bool
	// IgnoreDependencies lets jobs start whatever has become of those that they wait for.
	IgnoreDependencies bool
	// ResumeEarly lets a suspended attempt go on when the first job gives CPUs back, though others have some (breaks G2).
	ResumeEarly bool
}

// WithFaults plants bugs in a new machine, for tests. It has no effect under the build tag "release".
func WithFaults(f Faults) Option { return func(m *Machine) { m.faults = f } }
