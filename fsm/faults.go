package fsm

// Faults names the bugs that the overlay of e2e/controllers/chaos/planted can switch on. Without it they have no effect.
type Faults struct {
	SkipRequestIDs, IgnoreFence, StartUnaccounted, EndOnSilence, UnknownIsNoOp, StepsShareDevices, PlaceUnusable bool
	DrainWithoutLimit, AcceptAccounted, ResumeTorn, GiveKept, IgnoreQuotas, ChargeTwice, IgnoreReservations      bool
	KeepFailedOutputs, PreemptInVain, KeepPlacedElements, IgnoreThrottle, IgnoreDependencies, ResumeEarly        bool
}

// WithFaults switches bugs on under that overlay.
func WithFaults(Faults) Option { return func(*Machine) {} }
