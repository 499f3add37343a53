package clustertime

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

const (
	// The file lies beside the agent's socket. It has the boot id and a confirmation, in nanoseconds.
	fileName, fileFormat = "clock", "%s %d %d %d\n"
	// rewriteAfter is well below holdFor. rereadAfter lets a long command follow its agent.
	rewriteAfter, rereadAfter = time.Minute, time.Second
)

var bootID = sync.OnceValue(func() string {
	id, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it no file is valid
	return strings.TrimSpace(string(id))
})

// Inherit makes this process use the time that the agent at a socket has published, until it calls Observe.
func Inherit(agentSocket string) { process.inherited.Store(&sharedFile{socket: agentSocket}) }

// Publish keeps the file for Inherit up to date until ctx ends. A write that fails is repeated at the next confirmation.
func Publish(ctx context.Context, agentSocket string, write func(path string, data []byte, mode os.FileMode) error) {
	path := filepath.Join(filepath.Dir(agentSocket), fileName)
	var written confirmation
	for {
		select {
		case <-ctx.Done():
			return
		case <-process.confirmed:
		}
		last := *process.last.Load()
		isDue := last.boot.Sub(written.boot).Abs() > time.Second || last.uptime-written.uptime > rewriteAfter || last.recordedNs != written.recordedNs
		if isDue && write(path, fmt.Appendf(nil, fileFormat, bootID(), last.boot.UnixNano(), last.uptime, last.recordedNs), 0o644) == nil {
			written = last
		}
	}
}

type sharedFile struct {
	socket string

	mu       sync.Mutex
	content  *confirmation
	nextRead time.Duration
}

// read returns nil if no agent has published a time since the host booted.
func (f *sharedFile) read(uptime time.Duration) *confirmation {
	f.mu.Lock()
	defer f.mu.Unlock()
	if uptime < f.nextRead {
		return f.content
	}
	f.nextRead = uptime + rereadAfter
	socket := f.socket
	if target, err := os.Readlink(socket); err == nil { // an installed host links to the agent's directory
		socket = target
	}
	text, _ := os.ReadFile(filepath.Join(filepath.Dir(socket), fileName)) // a missing file does not parse
	var id string
	var bootNs, uptimeNs, recordedNs int64
	if _, err := fmt.Sscanf(string(text), fileFormat, &id, &bootNs, &uptimeNs, &recordedNs); err == nil && id == bootID() {
		f.content = &confirmation{boot: time.Unix(0, bootNs), uptime: time.Duration(uptimeNs), recordedNs: recordedNs}
	}
	return f.content
}
