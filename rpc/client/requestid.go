package client

import "github.com/muster-hpc/muster/rpc/requestid"

// NewRequestID returns a fresh idempotency key: a UUID of version 7, whose first 48 bits are the milliseconds since
// 1970 and whose other bits are random. Mint it once for each thing a user asks for, and keep it over retries.
func NewRequestID() string { return requestid.New() }
