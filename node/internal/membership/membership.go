package membership

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// Config is the input of a Membership.
type Config struct {
	// Dir is the agent's directory.
	Dir string
	// Node is the node's name, by which nodes spread over the controllers.
	Node string
	// Addresses are the configured API addresses. They are tried with the remembered ones until a controller lists the members, and
	// again whenever no member answers.
	Addresses []string
	// Changed gets the result of Controllers whenever that may have changed. It is called under the lock, and may be nil.
	Changed func(addresses []string)
	Log     *slog.Logger
}

// Membership ties a node to one cluster and one history.
type Membership struct {
	cfg Config
	// dirty wakes Run.
	dirty wake.Signal
	// redirected is notified by AddAddresses and cleared by Select, both under mu.
	redirected wake.Signal
	// saved.mu is taken before mu.
	saved savedState

	mu sync.Mutex
	// record and position are replaced, never changed. position is nil until a controller has sent one.
	record    *nodev1.ClusterRecord
	position  *logv1.Position
	addresses []string
	inUse     string
	// called is what Select returned last.
	called string
	// untried are the announced addresses that Select has not returned since, in the order to try them. All are in addresses.
	untried []string
	// fallbacks are the configured addresses that were added because no other answered. All are in addresses.
	fallbacks []string
	// failures counts the rotations since a controller answered.
	failures int
	// isReconfigured is set from the start until a controller lists the members, if a configured address is not among the remembered.
	isReconfigured bool
	// foreign are the addresses at which another cluster answered last.
	foreign map[string]bool
}

// CompareRevisions orders revisions by incarnation, index and ordinal.
func CompareRevisions(a, b *apiv1.Revision) int {
	return cmp.Or(
		cmp.Compare(a.GetIncarnation(), b.GetIncarnation()),
		cmp.Compare(a.GetIndex(), b.GetIndex()),
		cmp.Compare(a.GetOrdinal(), b.GetOrdinal()),
	)
}

// CheckCluster refuses an admission by another cluster.
func (m *Membership) CheckCluster(res *nodev1.JoinResponse) error {
	if own, id := m.Record().GetId(), res.GetPosition().GetClusterId(); own != "" && id != own {
		return fmt.Errorf("it belongs to cluster %s (id %s)", res.GetClusterName(), id)
	}
	return nil
}

// MarkForeign records that another cluster answers at an address. If that is so at every address, it returns an error with the remedy.
func (m *Membership) MarkForeign(address string, cause error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	message := fmt.Sprintf("this node belongs to cluster %s (id %s) and refuses the controller at %s: %v. If that controller was emptied and "+
		"founded a new cluster, stop it and run `muster-controller rejoin` with --join. To move this node to the other cluster, stop the agent and "+
		"run `muster-agent leave --dir %s`", m.record.GetName(), m.record.GetId(), address, cause, m.cfg.Dir)
	if !m.foreign[address] {
		m.foreign[address] = true
		m.cfg.Log.Error(message)
		m.publishControllers()
	}
	if len(m.ownControllers()) > 0 {
		return nil
	}
	return errors.New(message)
}

// Record returns the cluster as the node knows it; empty before the first join. The caller must not change it.
func (m *Membership) Record() *nodev1.ClusterRecord {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.record
}

// Position returns the newest position that the node has seen, or nil.
func (m *Membership) Position() *logv1.Position {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.position
}

// Response is what a Join or Sync response of the node's own cluster says about that cluster.
type Response struct {
	// Address is that of the controller that answered.
	Address     string
	ClusterName string
	Position    *logv1.Position
	// Members is empty if the response does not list them.
	Members []*apiv1.Member
}

// Apply takes in a response, and returns the node's position before and after it.
func (m *Membership) Apply(res Response) (before, after *logv1.Position) {
	m.mu.Lock()
	defer m.mu.Unlock()
	wasFallback := m.dropFallbacks(res.Address)
	m.setAddresses(res.Members)
	wasForeign := m.foreign[res.Address]
	delete(m.foreign, res.Address)
	before = m.position
	m.advancePosition(res.Position)
	if len(res.Members) > 0 || wasForeign || wasFallback || m.isRecordBehindPosition() {
		m.replaceRecord(res)
	}
	return before, m.position
}

// advancePosition has a new job id or term saved soon. The log index alone moves too often for that. m.mu is held.
func (m *Membership) advancePosition(position *logv1.Position) {
	before := m.position
	if position == nil || CompareRevisions(position.GetRevision(), before.GetRevision()) < 0 {
		return
	}
	m.position = position
	if position.GetLastJobId() != before.GetLastJobId() || !proto.Equal(position.GetTerm(), before.GetTerm()) {
		m.dirty.Notify()
	}
}

// isRecordBehindPosition reports whether the position has news that must be kept durably. m.mu is held.
func (m *Membership) isRecordBehindPosition() bool {
	return m.record.GetId() != m.position.GetClusterId() ||
		m.record.GetRestoredIncarnation() < m.position.GetRestoredIncarnation() ||
		m.record.GetLastNodeNumber() < m.position.GetLastNodeNumber()
}

// replaceRecord rebuilds the record from the current position and addresses. m.mu is held.
func (m *Membership) replaceRecord(res Response) {
	m.record = &nodev1.ClusterRecord{
		Id: m.position.GetClusterId(), Name: res.ClusterName, Controllers: m.addresses,
		RestoredIncarnation: max(m.record.GetRestoredIncarnation(), m.position.GetRestoredIncarnation()),
		LastNodeNumber:      max(m.record.GetLastNodeNumber(), m.position.GetLastNodeNumber()),
	}
	m.dirty.Notify()
	m.publishControllers()
}
