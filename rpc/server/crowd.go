package server

import (
	"crypto/tls"
	"errors"
	"runtime"
	"time"
)

// handshakeWait is how long a handshake waits for its turn; its client gives up soon after. Turns keep handshakes from delaying heartbeats.
const handshakeWait = 2 * time.Second

// turnstile lets a crowd of goroutines go on one by one, each behind all else that is ready to run. Go has no priorities: without it Raft's heartbeats
// would wait behind thousands of agents, and a leader would lose its office just when it is needed.
type turnstile chan struct{}

func newTurnstile() turnstile { return make(turnstile, 1) }

// pass waits for the caller's turn; false if its time is over first.
func (t turnstile) pass(over <-chan time.Time) bool {
	select {
	case t <- struct{}{}:
		runtime.Gosched()
		<-t
		return true
	case <-over:
		return false
	}
}

// PaceHandshakes returns the configuration with handshakes that take turns with all other work. Those that wait for too long are refused before they have
// cost anything, so that a crowd of agents gets through at full speed instead of timing out together.
func PaceHandshakes(config *tls.Config) *tls.Config { return newTurnstile().pace(config) }

func (t turnstile) pace(config *tls.Config) *tls.Config {
	config = config.Clone()
	inner := config.GetConfigForClient
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if !t.pass(time.After(handshakeWait)) {
			return nil, errors.New("too many concurrent connection attempts")
		}
		if inner != nil {
			return inner(hello)
		}
		return nil, nil
	}
	return config
}
