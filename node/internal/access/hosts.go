package access

import (
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/node/internal/protofile"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// hostAccessFile in the agent's directory holds an apiv1.HostAccess, so that an agent that restarts without controllers believes
// no more hosts than before.
const hostAccessFile = "host-access"

// Hosts is what the controllers last said about other hosts. Any goroutine may read it.
type Hosts struct {
	path    string
	log     *slog.Logger
	current atomic.Pointer[apiv1.HostAccess]
	// asOf is when the controllers sent current, by their clock. The file has it as its modification time.
	asOf atomic.Pointer[time.Time]
}

// LoadHosts reads the rules that an earlier agent has saved in its directory.
func LoadHosts(dir string, log *slog.Logger) *Hosts {
	h := &Hosts{path: filepath.Join(dir, hostAccessFile), log: log}
	saved := new(apiv1.HostAccess)
	if protofile.Read(h.path, saved) == nil { // otherwise the first Sync brings it
		h.current.Store(saved)
	}
	asOf := time.Now()
	if info, err := os.Stat(h.path); err == nil {
		asOf = info.ModTime()
	}
	h.asOf.Store(&asOf)
	return h
}

// Version is that of Rules; 0 if there are none.
func (h *Hosts) Version() uint64 { return h.current.Load().GetVersion() }

// Update takes the rules from a Sync's response, if it has any. Calls must not overlap.
func (h *Hosts) Update(rules *apiv1.HostAccess, asOf time.Time) {
	if rules == nil || rules.Version == h.Version() {
		return
	}
	h.asOf.Store(&asOf)
	h.current.Store(rules)
	err := protofile.Write(h.path, rules)
	if err == nil {
		err = os.Chtimes(h.path, asOf, asOf)
	}
	if err != nil {
		h.log.Warn("cannot save which hosts are trusted or removed; a restarted agent would use the previous list until its first Sync", "err", err)
	}
}

// Rules returns which hosts are trusted or removed; nil if the controllers have named none. The caller must not change them.
func (h *Hosts) Rules() *apiv1.HostAccess { return h.current.Load() }

// Time returns when the controllers sent the rules.
func (h *Hosts) Time() time.Time { return *h.asOf.Load() }
