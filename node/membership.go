package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/protofile"
	"github.com/muster-hpc/muster/node/internal/wake"
)

// Files in the agent's directory that tie the node to its cluster.
const (
	// clusterFile holds a ClusterRecord. It changes seldom and is written durably.
	clusterFile = "cluster"
	// positionFile holds a Position. It changes often; a crash of the machine may leave an older one, or none.
	positionFile = "position"
)

// Bounds of writing the position; rows of docs/limits.md.
const (
	// positionSpacing is the least time between two writes.
	positionSpacing = 250 * time.Millisecond
	// positionEvery is how often the position is written when only its log index has moved.
	positionEvery = 30 * time.Second
)

// reasonWrongCluster is the reason with which a controller refuses a node of another cluster.
const reasonWrongCluster = "WRONG_CLUSTER"

// membership ties the node to one cluster and one history. Guarded by Agent.mu; the messages are replaced, never changed.
type membership struct {
	record *nodev1.ClusterRecord
	// position is the newest that a controller has told; nil if none has.
	position *logv1.Position
	// foreign are addresses at which another cluster answered last.
	foreign map[string]bool
	// legacy are addresses of controllers that do not know positions, and would refuse a report that comes with one.
	legacy map[string]bool
	// changed wakes saveMembershipLoop.
	changed wake.Signal
	saved   savedMembership
}

// savedMembership is what the files hold. It has its own lock, so that a slow disk does not hold up Syncs.
type savedMembership struct {
	mu       sync.Mutex
	record   *nodev1.ClusterRecord
	position *logv1.Position
}

// ReadCluster returns the cluster that the node with an agent directory belongs to, and its current controllers. The record is
// empty if the node has not joined one.
func ReadCluster(dir string) (*nodev1.ClusterRecord, error) {
	record := new(nodev1.ClusterRecord)
	path := filepath.Join(dir, clusterFile)
	if err := protofile.Read(path, record); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read which cluster the node belongs to: %w; check --controllers and remove %s", err, path)
	}
	return record, nil
}

// loadMembership reads the files. Until a controller names the members, the remembered and the configured addresses are tried.
func (a *Agent) loadMembership() error {
	record, err := ReadCluster(a.cfg.Dir)
	if err != nil {
		return err
	}
	m := &a.membership
	m.record, m.saved.record = record, record
	m.foreign, m.legacy, m.changed = map[string]bool{}, map[string]bool{}, make(chan struct{}, 1)
	if record.GetId() != "" {
		m.position = new(logv1.Position)
		if err := protofile.Read(filepath.Join(a.cfg.Dir, positionFile), m.position); err != nil || m.position.GetClusterId() != record.GetId() {
			m.position = &logv1.Position{ClusterId: record.GetId()}
		}
		m.saved.position = m.position
	}
	addresses := slices.Clone(a.cfg.Addresses)
	for _, address := range record.GetControllers() {
		if !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	a.control.addresses = addresses
	return nil
}

// checkCluster refuses an admission by another cluster. Controllers that do not tell their cluster's id are recognised by the ids
// of the members.
func (a *Agent) checkCluster(res *nodev1.JoinResponse) error {
	a.mu.Lock()
	record := a.membership.record
	a.mu.Unlock()
	id := res.GetPosition().GetClusterId()
	isKnown := func(m *apiv1.Member) bool { return slices.Contains(record.GetMemberIds(), m.GetId()) }
	switch {
	case record.GetId() == "" || id == record.GetId():
		return nil
	case id != "":
		return fmt.Errorf("it belongs to cluster %s (id %s)", res.GetClusterName(), id)
	case slices.ContainsFunc(res.GetMembers(), isKnown):
		return nil
	}
	return fmt.Errorf("its cluster %s has none of the controllers that this node knows", res.GetClusterName())
}

// markForeign notes that another cluster answers at an address. It returns an error with the remedy if that is so at every address.
func (a *Agent) markForeign(address string, cause error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	m := &a.membership
	message := fmt.Sprintf("this node belongs to cluster %s (id %s) and refuses the controller at %s: %v. If that controller was emptied and "+
		"founded a new cluster, stop it and run `muster-controller rejoin` with --join. To move this node to the other cluster, stop the agent and "+
		"run `muster-agent leave --dir %s`", m.record.GetName(), m.record.GetId(), address, cause, a.cfg.Dir)
	if !m.foreign[address] {
		m.foreign[address] = true
		a.log.Error(message)
		a.publishControllers()
	}
	if len(a.ownControllers()) > 0 {
		return nil
	}
	return errors.New(message)
}

// noteRefusal learns from a failed Sync what kind of controller is at an address.
func (a *Agent) noteRefusal(address string, err error) {
	switch detail := a.cfg.Refusal(err); detail.GetReason() {
	case reasonWrongCluster:
		_ = a.markForeign(address, errors.New(detail.GetSentence())) // work goes on, and the node's own controllers may return
	case "UNKNOWN_FIELD":
		a.mu.Lock()
		defer a.mu.Unlock()
		a.membership.legacy[address] = true
	}
}

// positionFor is the position to send to the controller at an address. a.mu is held.
func (a *Agent) positionFor(address string) *logv1.Position {
	if a.membership.legacy[address] {
		return nil
	}
	return a.membership.position
}

// takeMembership takes in an answer of the node's own cluster from an address, after control has taken the members. a.mu is held.
func (a *Agent) takeMembership(address string, position *logv1.Position, members []*apiv1.Member) {
	m := &a.membership
	m.legacy[address] = position == nil
	wasForeign := m.foreign[address]
	delete(m.foreign, address)
	if position != nil && compareRevisions(position.GetRevision(), m.position.GetRevision()) >= 0 {
		before := m.position
		m.position = position
		a.noteIncarnation(before, position)
		if position.GetLastJobId() != before.GetLastJobId() || !proto.Equal(position.GetTerm(), before.GetTerm()) {
			m.changed.Notify()
		}
	}
	if len(members) == 0 && !wasForeign && m.record.GetId() == m.position.GetClusterId() {
		return
	}
	record := &nodev1.ClusterRecord{
		Id: m.position.GetClusterId(), Name: a.control.cluster, Controllers: a.control.addresses, MemberIds: m.record.GetMemberIds(),
	}
	if len(members) > 0 {
		record.MemberIds = nil
		for _, member := range members {
			record.MemberIds = append(record.MemberIds, member.GetId())
		}
		slices.Sort(record.MemberIds)
	}
	m.record = record
	m.changed.Notify()
	a.publishControllers()
}

// ownControllers are the API addresses that calls other than Join and Sync may go to, the one in use first. a.mu is held.
func (a *Agent) ownControllers() []string {
	current := a.control.pick(a.cfg.Spec.GetName())
	var addresses []string
	for _, address := range a.control.addresses {
		switch {
		case a.membership.foreign[address]:
		case address == current:
			addresses = slices.Insert(addresses, 0, address)
		default:
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// publishControllers tells the agent's clients whom to call. a.mu is held.
func (a *Agent) publishControllers() {
	if a.cfg.ControllersChanged != nil {
		a.cfg.ControllersChanged(a.ownControllers())
	}
}

// saveMembershipLoop keeps the files up to date until ctx ends.
func (a *Agent) saveMembershipLoop(ctx context.Context) {
	ticker := time.NewTicker(positionEvery)
	defer ticker.Stop()
	defer a.saveMembership()
	for wake.Sleep(ctx, positionSpacing) {
		select {
		case <-ctx.Done():
			return
		case <-a.membership.changed:
		case <-ticker.C:
		}
		a.saveMembership()
	}
}

// saveMembership writes the files that are out of date. A write that fails is repeated at the next call.
func (a *Agent) saveMembership() {
	saved := &a.membership.saved
	saved.mu.Lock()
	defer saved.mu.Unlock()
	a.mu.Lock()
	record, position := a.membership.record, a.membership.position
	a.mu.Unlock()
	if !proto.Equal(record, saved.record) && a.saveMessage(clusterFile, record, true) {
		saved.record = record
	}
	if !proto.Equal(position, saved.position) && a.saveMessage(positionFile, position, false) {
		saved.position = position
	}
}

func (a *Agent) saveMessage(name string, message proto.Message, durable bool) bool {
	path := filepath.Join(a.cfg.Dir, name)
	write := protofile.Write
	if durable {
		write = protofile.WriteDurable
	}
	err := write(path, message)
	if err != nil {
		a.log.Warn("what the node knows of its cluster could not be written; a restarted agent would know less", "path", path, "err", err)
	}
	return err == nil
}
