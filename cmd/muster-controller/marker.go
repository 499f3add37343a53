package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// markerSpacing is the least time between two looks at the members; markerRetry the pause after a failed write.
const (
	markerSpacing = 50 * time.Millisecond // A look is cheap: the file is written only when the members change.
	markerRetry   = time.Minute
)

// marker says that a controller's certificate has been used in a cluster. It lies beside the certificate, because that is what an
// operator keeps when emptying a data directory.
type marker struct {
	ClusterID string `json:"cluster_id"`
	// Peers are the API addresses of the other controllers, sorted.
	Peers []string `json:"peers"`
}

func markerPath(dir string) string { return filepath.Join(dir, "tls", "cluster.json") }

// readMarker returns the marker of a data directory; the zero value if there is none.
func readMarker(dir string) (marker, error) {
	var m marker
	data, err := os.ReadFile(markerPath(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return m, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &m)
	}
	if err != nil {
		return marker{}, fmt.Errorf("read %s: %w", markerPath(dir), err)
	}
	return m, nil
}

func writeMarker(dir string, m marker) error {
	data, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return atomicfile.WriteDurable(markerPath(dir), append(data, '\n'), 0o600)
}

// replacePeers has an emptied controller look for its cluster at some addresses. Without a marker it has no cluster to look for.
func replacePeers(dir string, peers []string) error {
	m, err := readMarker(dir)
	if err != nil || m.ClusterID == "" || len(peers) == 0 {
		return err
	}
	m.Peers = slices.Sorted(slices.Values(peers))
	return writeMarker(dir, m)
}

// updateMarker writes the marker if the state says something else; false if that failed.
func (c *controller) updateMarker() bool {
	c.markerMu.Lock()
	defer c.markerMu.Unlock()
	view := c.member.View()
	// After a start the state is that of a snapshot, and may have fewer members than the marker, until a leader commits the log.
	mayBeOlder := view.ClusterID() == c.marker.ClusterID && c.member.Leader().ID == ""
	if view.ClusterID() == "" || mayBeOlder {
		return true
	}
	now := marker{ClusterID: view.ClusterID()}
	for member := range view.Members() {
		if member.Name != c.options.name && member.ApiAddress != "" {
			now.Peers = append(now.Peers, member.ApiAddress)
		}
	}
	slices.Sort(now.Peers)
	if now.ClusterID == c.marker.ClusterID && slices.Equal(now.Peers, c.marker.Peers) {
		return true
	}
	if err := writeMarker(c.options.dir, now); err != nil {
		c.log.Warn("could not save the cluster id next to the certificate; remove --bootstrap from this controller's command line, or add --join",
			"path", markerPath(c.options.dir), "error", err)
		return false
	}
	c.marker = now
	return true
}

// keepMarker keeps the marker up to date until ctx ends.
func (c *controller) keepMarker(ctx context.Context) error {
	for {
		changed, spacing := c.member.Changed(), markerSpacing
		if !c.updateMarker() {
			spacing = markerRetry
		}
		if !wake.Sleep(ctx, spacing) {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}
