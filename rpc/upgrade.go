package rpc

import "github.com/muster-hpc/muster/rpc/errdetail"

// NeedsUpgrade reports whether a request was refused because the controllers are too old for it, or the feature level is too low.
// The caller may repeat the request without its newer fields.
func NeedsUpgrade(err error) bool { return errdetail.NeedsUpgrade(err) }
