package fsm

// Faults is deprecated and has no effect; see package planted.
type Faults struct {
	SkipRequestIDs, IgnoreFence, StartUnaccounted, EndOnSilence, UnknownIsNoOp, StepsShareDevices, PlaceUnusable bool
	DrainWithoutLimit, AcceptAccounted, ResumeTorn, GiveKept, IgnoreQuotas, ChargeTwice, IgnoreReservations      bool
	KeepFailedOutputs, PreemptInVain, KeepPlacedElements, IgnoreThrottle, IgnoreDependencies, ResumeEarly        bool
}

// WithFaults is deprecated and has no effect.
func WithFaults(Faults) Option { return func(*Machine) {} }
