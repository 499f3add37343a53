package backup

import (
	"cmp"
	"fmt"
	"iter"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/version"
)

// Format is the archive format that this program writes, and the highest that it reads.
const Format = 1

// Header describes an archive. It is not encrypted, and only Load authenticates it.
type Header struct {
	Format      int    `json:"format"`
	ClusterID   string `json:"cluster_id"`
	ClusterName string `json:"cluster_name"`
	// Incarnation, Index and Ordinal are the revision of the state.
	Incarnation uint64 `json:"incarnation"`
	Index       uint64 `json:"index"`
	Ordinal     uint32 `json:"ordinal"`
	// Level is the feature level of the state.
	Level uint32 `json:"level"`
	// Digest is the state's digest, as `muster cluster status` prints it.
	Digest string `json:"digest"`
	// Time is when the state was read, by the controller's clock.
	Time time.Time `json:"time"`
	// Release is the version of the program that wrote the archive.
	Release string `json:"release"`
	// Controller names the controller that wrote it.
	Controller string `json:"controller"`
	// Scheduled is false for a backup that an admin asked for.
	Scheduled bool `json:"scheduled"`
	// Recipient is the public half of the recovery key.
	Recipient string `json:"recipient"`
	// HasCAKey says whether the archive holds the CA's private key.
	HasCAKey bool `json:"has_ca_key"`
	// CAPin is the pin of the CA that signs after a restore. It is empty in the archives of older releases, and without a CA.
	CAPin string `json:"ca_pin,omitempty"`
	// HasHistory says whether it holds archived jobs and audit records, which Counts leaves out.
	HasHistory bool   `json:"has_history,omitempty"`
	Counts     Counts `json:"counts"`
}

// Counts says how many records the state holds.
type Counts struct {
	Jobs         int `json:"jobs"`
	ActiveJobs   int `json:"active_jobs"`
	Nodes        int `json:"nodes"`
	Accounts     int `json:"accounts"`
	Reservations int `json:"reservations"`
	Checkpoints  int `json:"checkpoints"`
}

// Manifest is the first section of an archive: the header, and what is too sensitive for it.
type Manifest struct {
	Header
	Members []Member `json:"members"`
}

// Member is a controller that the state knows.
type Member struct {
	ID          string `json:"id"`
	Name        string `json:"name"`
	APIAddress  string `json:"api_address"`
	RaftAddress string `json:"raft_address"`
}

// Revision returns the revision of the state as commands print it.
func (h Header) Revision() string { return fmt.Sprintf("%d.%d.%d", h.Incarnation, h.Index, h.Ordinal) }

// Compare orders the backups of one cluster from old to new. The revision decides, because clocks can jump.
func (h Header) Compare(other Header) int {
	return cmp.Or(cmp.Compare(h.Incarnation, other.Incarnation), cmp.Compare(h.Index, other.Index), h.Time.Compare(other.Time))
}

// CheckCluster returns an error that wraps ErrOtherCluster unless the backup belongs to the cluster with the given id.
func (h Header) CheckCluster(id string) error {
	if h.ClusterID == id {
		return nil
	}
	return fmt.Errorf("%w: it is of cluster %q (id %q), not of the cluster with id %q", ErrOtherCluster, h.ClusterName, h.ClusterID, id)
}

func newManifest(source Source, recipient string) Manifest {
	view := source.View
	manifest := Manifest{Header: Header{
		Format:      Format,
		ClusterID:   view.ClusterID(),
		ClusterName: view.Configuration().GetClusterName(),
		Incarnation: view.Incarnation(),
		Index:       view.Revision().GetIndex(),
		Ordinal:     view.Revision().GetOrdinal(),
		Level:       view.Level(),
		Digest:      formatDigest(view),
		Time:        source.Time.UTC(),
		Release:     version.Version,
		Controller:  source.Controller,
		Scheduled:   source.Scheduled,
		Recipient:   recipient,
		HasCAKey:    len(source.CA.KeyPEM) > 0,
		CAPin:       source.CA.findSignerPin(),
		HasHistory:  source.History != nil && HasHistory(view),
		Counts:      countRecords(view),
	}}
	for m := range view.Members() {
		manifest.Members = append(manifest.Members, Member{ID: m.Id, Name: m.Name, APIAddress: m.ApiAddress, RaftAddress: m.RaftAddress})
	}
	return manifest
}

func formatDigest(view *fsm.View) string { return fmt.Sprintf("%016x", view.Digest()) }

func countRecords(view *fsm.View) Counts {
	counts := Counts{
		Jobs:         view.JobCount(),
		ActiveJobs:   view.ActiveJobCount(),
		Nodes:        view.NodeCount(),
		Accounts:     countItems(view.Entries(state.EntryAccount)),
		Reservations: countItems(view.Entries(state.EntryReservation)),
	}
	for ledger := range view.Ledgers() {
		counts.Checkpoints += len(ledger.Checkpoints)
	}
	return counts
}

func countItems[T any](items iter.Seq[T]) int {
	count := 0
	for range items {
		count++
	}
	return count
}
