package client

import (
	"encoding/binary"
	"time"

	"github.com/google/uuid"
)

// NewRequestID returns a fresh idempotency key: a UUID of version 7, whose first 48 bits are the milliseconds since
// 1970 and whose other bits are random. Mint it once for each thing a user asks for, and keep it over retries.
func NewRequestID() string {
	id := uuid.Must(uuid.NewV7()) // crypto/rand does not fail
	// NewV7 never lets its timestamp go back. Controllers refuse ids from the future, so a long-lived process whose clock
	// was once too far ahead would stay refused after the clock is corrected. Use the clock's present reading instead.
	millis := binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixMilli()))
	copy(id[:6], millis[2:])
	return id.String()
}
