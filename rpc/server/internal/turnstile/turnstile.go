package turnstile

import (
	"crypto/tls"
	"errors"
	"runtime"
	"time"
)

// MaxWait is how long a handshake waits for its turn; its client gives up soon after. Turns keep handshakes from delaying heartbeats.
const MaxWait = 2 * time.Second

// Turnstile lets a crowd of goroutines go on one by one, each behind all else that is ready to run. Go has no priorities: without it Raft's heartbeats
// would wait behind thousands of agents, and a leader would lose its office just when it is needed.
type Turnstile chan struct{}

// New returns an open turnstile.
func New() Turnstile { return make(Turnstile, 1) }

// Pass waits for the caller's turn; false if its time is over first.
func (t Turnstile) Pass(over <-chan time.Time) bool {
	select {
	case t <- struct{}{}:
		runtime.Gosched()
		<-t
		return true
	case <-over:
		return false
	}
}

// Pace returns the configuration with handshakes that pass the turnstile, or are refused after MaxWait.
func (t Turnstile) Pace(config *tls.Config) *tls.Config {
	config = config.Clone()
	inner := config.GetConfigForClient
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if !t.Pass(time.After(MaxWait)) {
			return nil, errors.New("too many concurrent connection attempts")
		}
		if inner != nil {
			return inner(hello)
		}
		return nil, nil
	}
	return config
}
