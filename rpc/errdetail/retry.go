package errdetail

// ReasonNoQuorum is rpc.ReasonNoQuorum. Package rpc explains all reasons.
const ReasonNoQuorum = "NO_QUORUM"

// One of these ends the message of a request that no controller has answered.
const (
	NoEffectSuffix      = "; the request had no effect"
	UnknownEffectSuffix = "; the request may or may not have taken effect: check before you repeat it"
)

// IsTransient reports whether a reason means "not now" or "not here".
func IsTransient(reason string) bool {
	switch reason {
	case "NOT_LEADER", "NO_LEADER", ReasonNoQuorum, "BEHIND", "SUPERSEDED", "QUARANTINED", "OUTCOME_UNKNOWN", "SHUTTING_DOWN", "BUSY",
		"DISK_FULL", "NOT_BOOTSTRAPPED":
		return true
	}
	return false
}

// HadNoEffect reports whether a reason makes it certain that the answering controller has proposed nothing, and that another try
// may succeed.
func HadNoEffect(reason string) bool {
	switch reason {
	case "NOT_LEADER", "NO_LEADER", ReasonNoQuorum, "QUARANTINED", "NOT_BOOTSTRAPPED", "TOKEN_EXPIRED", "SUPERSEDED", "UNAUTHENTICATED":
		return true
	}
	return false
}

// NeedsUpgrade reports whether a request was refused because the controllers are too old for it, or the feature level is too low.
// The caller may repeat the request without its newer fields.
func NeedsUpgrade(err error) bool {
	switch Reason(err) {
	case "LEVEL_NOT_RAISED", "LEVEL_TOO_LOW", "UNKNOWN_FIELD":
		return true
	}
	return false
}
