package state

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/proto/cpushare"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"

	"github.com/muster-hpc/muster/fsm/table"
	"github.com/muster-hpc/muster/fsm/tally"
)

// MaxTombstones bounds the removals that are remembered for watches to about 4 MiB. A watcher that is further behind lists again.
const MaxTombstones = 65536

// State is the mutable state. Its View part reads the newest contents; other goroutines read views made by Publish.
type State struct {
	View
	hash   *hasher
	packer *packer
	// tally keeps what jobs have together.
	tally *tally.Tally
	keys  keyIndex
}

// New returns the empty state before Bootstrap.
func New() *State {
	h := &hasher{}
	wide := &wideHasher{hasher: h}
	s := &State{hash: h, packer: &packer{from: packFromJobs}, tally: tally.New(), keys: newKeyIndex()}
	s.lineage = Lineage{new(byte)}
	s.sums = &s.tally.Sums
	s.nextJob, s.nextNode = 1, 1
	s.settings = Defaults(nil)

	less32 := func(a, b uint32) bool { return a < b }
	less64 := func(a, b uint64) bool { return a < b }
	s.jobs = table.New(less32, h.job)
	s.attempts = table.New(less64, wide.attempt)
	s.steps = table.New(func(a, b stepKey) bool {
		return a.attempt < b.attempt || a.attempt == b.attempt && a.order < b.order
	}, wide.step)
	s.nodes = table.New(less32, h.node)
	s.members = table.New(func(a, b string) bool { return a < b }, h.member)
	s.blobs = table.New(func(a, b BlobKey) bool {
		return a.SHA256 < b.SHA256 || a.SHA256 == b.SHA256 && a.Upload < b.Upload
	}, h.blob)
	s.requests = table.New(lessRequest, h.request)
	s.tombstones = table.New(func(a, b tombKey) bool {
		c := a.rev.Compare(b.rev)
		return c < 0 || c == 0 && a.job < b.job
	}, h.tombstone)

	s.ledgers = table.New(less32, h.ledger)
	s.entries = table.New(func(a, b string) bool { return a < b }, h.entry)

	s.pending = table.NewIndex(less64)
	s.active = table.NewIndex(less32)
	s.needy = table.NewIndex(less32)
	s.live = table.NewIndex(less64)
	s.keeping = table.NewIndex(less64)
	s.unjudged = table.NewIndex(less64)
	s.onNode = table.NewIndex(func(a, b nodeAttempt) bool {
		return a.node < b.node || a.node == b.node && a.attempt < b.attempt
	})
	s.nodeNames = table.NewIndex(func(a, b nodeName) bool { return a.name < b.name })
	s.features = table.NewIndex(func(a, b nodeName) bool { return a.name < b.name || a.name == b.name && a.number < b.number })
	s.poolNodes = table.NewIndex(func(a, b nodeName) bool { return a.name < b.name || (a.name == b.name && a.number < b.number) })
	s.changes = table.NewIndex(lessChange)
	s.expiry = table.NewIndex(func(a, b expiryKey) bool { return a.ns < b.ns || a.ns == b.ns && lessRequest(a.id, b.id) })
	s.liveSteps = table.NewIndex(func(a, b stepKey) bool {
		return a.attempt < b.attempt || a.attempt == b.attempt && a.order < b.order
	})
	s.ailing = table.NewIndex(less32)
	s.touched = table.NewIndex(func(a, b touch) bool { return a.node < b.node })
	s.touchedAt = table.NewIndex(func(a, b touch) bool {
		c := a.rev.Compare(b.rev)
		return c < 0 || c == 0 && a.node < b.node
	})
	s.arrays = table.NewIndex(func(a, b arrayCount) bool { return a.array < b.array })
	s.elements, s.waiting = table.NewIndex(lessElement), table.NewIndex(lessWaiter)
	s.names, s.deadlines = table.NewIndex(lessNamesake), table.NewIndex(lessStartBy)
	s.users = newUserIndex()
	s.CountAccounts()
	return s
}

func lessRequest(a, b RequestID) bool { return string(a[:]) < string(b[:]) }

// Publish returns a view of the present state that never changes. Only the owner of the state may call it.
func (s *State) Publish() *View {
	v := s.View
	v.jobs, v.attempts, v.steps, v.nodes = s.jobs.Clone(), s.attempts.Clone(), s.steps.Clone(), s.nodes.Clone()
	v.members, v.blobs = s.members.Clone(), s.blobs.Clone()
	v.requests, v.tombstones, v.ledgers = s.requests.Clone(), s.tombstones.Clone(), s.ledgers.Clone()
	v.entries = s.entries.Clone()
	v.pending, v.active, v.live, v.onNode = s.pending.Clone(), s.active.Clone(), s.live.Clone(), s.onNode.Clone()
	v.nodeNames, v.changes, v.expiry = s.nodeNames.Clone(), s.changes.Clone(), s.expiry.Clone()
	v.unjudged = s.unjudged.Clone()
	v.liveSteps, v.ailing, v.keeping, v.needy = s.liveSteps.Clone(), s.ailing.Clone(), s.keeping.Clone(), s.needy.Clone()
	v.touched, v.touchedAt, v.features = s.touched.Clone(), s.touchedAt.Clone(), s.features.Clone()
	v.arrays, v.elements, v.waiting = s.arrays.Clone(), s.elements.Clone(), s.waiting.Clone()
	v.names, v.deadlines = s.names.Clone(), s.deadlines.Clone()
	v.users, v.poolNodes = s.users.Clone(), s.poolNodes.Clone()
	sums := s.tally.Clone()
	v.sums = &sums
	v.digest = v.sum(s.hash)
	return &v
}

// Digest computes the digest of the present state.
func (s *State) Digest() uint64 {
	for _, t := range s.tables() {
		t.Seal()
	}
	return s.sum(s.hash)
}

// sum adds the tables' digests and the hash of the singleton part.
func (v *View) sum(h *hasher) uint64 {
	sum := h.message(tagCluster, v.Cluster())
	for _, t := range v.tables() {
		sum += t.Digest()
	}
	return sum
}

// Recompute computes the digest from the records alone, to check Digest.
func (v *View) Recompute() uint64 {
	h := &hasher{omitText: omitsText(v.level)}
	return v.jobs.Rehash(h.job) + v.attempts.Rehash(h.attempt) + v.steps.Rehash(h.step) + v.nodes.Rehash(h.node) +
		v.members.Rehash(h.member) + v.blobs.Rehash(h.blob) + v.requests.Rehash(h.request) +
		v.tombstones.Rehash(h.tombstone) + v.ledgers.Rehash(h.ledger) +
		v.entries.Rehash(h.entry) + h.message(tagCluster, v.Cluster())
}

// Cluster returns the singleton part as a record.
func (v *View) Cluster() *logv1.Cluster {
	return &logv1.Cluster{
		ClusterId: v.clusterID, Level: v.level, Configuration: v.configuration, ConfigurationRevision: v.configuredAt,
		NextJobId: v.nextJob, NextNodeNumber: v.nextNode, StateTime: v.now, Revision: v.revision,
		HealthDrains: v.healthDrains, Terms: v.terms, Rollback: v.rollback, Outage: v.outage, FormerLease: v.formerLease,
		DefaultUserLimits: v.defaultUserLimits, DefaultCpuShare: v.defaultCPUShare, LastAuditNumber: v.lastAudit,
	}
}

// Advance moves the state to a command's revision and time. Time never goes back.
func (s *State) Advance(revision *apiv1.Revision, proposed *timestamppb.Timestamp) {
	s.revision = revision
	if s.now == nil || proposed.Seconds > s.now.Seconds || proposed.Seconds == s.now.Seconds && proposed.Nanos > s.now.Nanos {
		s.now = proposed
	}
}

// Begin starts the cluster's life, or a new incarnation of it.
func (s *State) Begin(clusterID string, level, jobIDsAbove uint32, revision *apiv1.Revision) {
	s.clusterID = clusterID
	s.adoptLevel(max(s.level, level))
	s.ReserveJobIDs(jobIDsAbove)
	s.revision = revision
	s.horizon = RevOf(revision)
	s.touchAll()
	s.clusterChanged()
}

// ReserveJobIDs makes job ids begin above a given one.
func (s *State) ReserveJobIDs(above uint32) {
	if above != ^uint32(0) {
		s.nextJob = max(s.nextJob, above+1)
	}
}

// SetLevel raises the feature level.
func (s *State) SetLevel(level uint32) {
	s.adoptLevel(level)
	s.clusterChanged()
}

// adoptLevel sets the feature level, and hashes every record again if the new level defines the digest differently.
func (s *State) adoptLevel(level uint32) {
	s.level = level
	if s.hash.omitText == omitsText(level) {
		return
	}
	s.hash.omitText = omitsText(level)
	for _, t := range s.tables() {
		t.Reseal()
	}
}

// hashedTable is a table of any record type, as far as the digest is concerned.
type hashedTable interface {
	Seal()
	Reseal()
	Digest() uint64
}

// tables lists the tables that the digest covers.
func (v *View) tables() [10]hashedTable {
	return [...]hashedTable{v.jobs, v.attempts, v.steps, v.nodes, v.members, v.blobs, v.requests, v.tombstones, v.ledgers, v.entries}
}

// SetHealthDrains replaces the times of the drains by checks. The list belongs to the state from then on.
func (s *State) SetHealthDrains(times []*timestamppb.Timestamp) { s.healthDrains = times }

// Configure replaces the configuration. It fails without effect if a partition's nodes, or the network, cannot be read.
func (s *State) Configure(c *apiv1.Configuration, revision *apiv1.Revision) error {
	partitions := make([]*partition, 0, len(c.Partitions))
	for _, config := range c.Partitions {
		p, err := s.partitionFor(config)
		if err != nil {
			return err
		}
		partitions = append(partitions, p)
	}
	network, err := Network(c.Settings)
	if err != nil {
		return err
	}
	// A node's desired set is made of the settings and the partitions' CPU shares, and of nothing else in the configuration.
	changesShare := func(p *apiv1.Partition) bool {
		return p.DefaultCpusPerGpu != s.Partition(p.Name).GetDefaultCpusPerGpu()
	}
	changesSettings := s.configuration == nil || !proto.Equal(s.configuration.Settings, c.Settings)
	if changesSettings || slices.ContainsFunc(c.Partitions, changesShare) {
		s.touchAll()
	}
	s.configuration, s.configuredAt, s.partitions, s.network = c, revision, partitions, network
	s.settings, s.rules = Defaults(c.Settings), networkRules(c.Settings)
	if s.defaultCPUShare && s.settings.DefaultCpusPerGpu == "" {
		s.settings.DefaultCpusPerGpu = cpushare.Share
	}
	s.countPartitions()
	s.clusterChanged()
	return nil
}

// UseDefaultCPUShare makes the share the default of Settings.default_cpus_per_gpu, for good. It comes before Configure.
func (s *State) UseDefaultCPUShare() { s.defaultCPUShare = true }

// admit puts a node into its partitions; before is its old record, nil if it is new there. Published views keep the old partitions.
func (s *State) admit(n, before *apiv1.Node) {
	partitions := make([]*partition, len(s.partitions))
	for i, p := range s.partitions {
		partitions[i] = p
		if p.admits(n.Spec.Name) {
			partitions[i] = p.replaceNode(before, n)
		}
	}
	s.partitions = partitions
}

// clusterChanged records a change of kind ChangeCluster at the present revision.
func (s *State) clusterChanged() {
	if s.clusterRev != (Rev{}) {
		s.changes.Delete(changeKey{rev: s.clusterRev, kind: ChangeCluster})
	}
	s.clusterRev = RevOf(s.revision)
	s.changes.Put(changeKey{rev: s.clusterRev, kind: ChangeCluster})
}

// Touch records that something that a node's desired set is made of changed at the present revision.
func (s *State) Touch(node uint32) { s.touch(node, RevOf(s.revision)) }

func (s *State) touch(node uint32, rev Rev) {
	old, found := s.touched.Get(touch{node: node})
	if found {
		if old.rev == rev {
			return
		}
		s.touchedAt.Delete(old)
	}
	s.touched.Put(touch{node, rev})
	s.touchedAt.Put(touch{node, rev})
}

func (s *State) touchAll() {
	rev := RevOf(s.revision)
	for n := range s.nodeRecords() {
		s.touch(n.Number, rev)
	}
}

// changed moves a record's entry in the order of changes.
func (s *State) changed(kind ChangeKind, a uint64, b uint32, before, now *apiv1.Revision) {
	if before != nil {
		s.changes.Delete(changeKey{rev: RevOf(before), kind: kind, a: a, b: b})
	}
	s.changes.Put(changeKey{rev: RevOf(now), kind: kind, a: a, b: b})
}

// TakeJobID returns the next job id; 0 if they are used up.
func (s *State) TakeJobID() uint32 {
	if s.nextJob == ^uint32(0) {
		return 0
	}
	s.nextJob++
	return s.nextJob - 1
}

// TakeNodeNumber returns the next node number.
func (s *State) TakeNodeNumber() uint32 {
	s.nextNode++
	return s.nextNode - 1
}

// errDuplicate is what a snapshot with a record twice gives.
func errDuplicate(what string, key any) error { return fmt.Errorf("%s %v is there twice", what, key) }
