package server

import "time"

// Bounds of the server.
const (
	compressMinBytes     = 4 << 10 // Muster's own clients ask for no compression: CPU costs more than the network.
	readHeaderTimeout    = 10 * time.Second
	idleTimeout          = 3 * time.Minute
	maxConcurrentStreams = 10_000 // That many agents can share one relay.
	// maxFrameBytes is what a client keeps as a buffer for each stream on which it sends.
	maxFrameBytes = 16 << 10
	// behindEntries is how many entries a controller may lack before that is called trouble. Less is ordinary lag.
	behindEntries = 500
	// newLeaderWait is how long an answer to a change of members waits for the leader that it shows: two elections.
	newLeaderWait = 2 * time.Second
	// announcePause and joinPause are the waits between tries.
	announcePause = 500 * time.Millisecond
	joinPause     = 300 * time.Millisecond
	// catchUpCheck is how often a joining controller looks whether it was added.
	catchUpCheck = 50 * time.Millisecond
)
