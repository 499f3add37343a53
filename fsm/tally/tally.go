package tally

import (
	"cmp"
	"maps"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/table"
)

// Kind says whose jobs are summed.
type Kind uint8

const (
	// Account is an account with everything below it.
	Account Kind = iota
	// Member is a user (Of) in an account (Name).
	Member
	// Qos is a quality of service, as the job's own or its partition's.
	Qos
	// QosUser is a user (Of) with a quality of service (Name).
	QosUser
	// QosAccount is an account (Of) with a quality of service (Name).
	QosAccount
	// License is a licence.
	License
)

// Key names a sum.
type Key struct {
	Kind     Kind
	Name, Of string
}

func (k Key) less(o Key) bool {
	return cmp.Or(cmp.Compare(k.Kind, o.Kind), strings.Compare(k.Name, o.Name), strings.Compare(k.Of, o.Of)) < 0
}

// Use is what jobs have.
type Use struct {
	// Submitted jobs wait or have nodes; each element of an array counts.
	Submitted uint64
	// Jobs that have nodes, until all of these have accounted for them, and what they have there, spare nodes included.
	Jobs, Nodes, CPUs, GPUs, MemoryMB uint64
	// Units of a licence.
	Units uint64
	// GPUSeconds and CPUSeconds were charged since the last reset, or are left to attempts until their time limits.
	GPUSeconds, CPUSeconds uint64
	// EndlessGPUs and EndlessCPUs are attempts with GPUs and with CPUs that have no time limit: nobody knows what is left to them.
	EndlessGPUs, EndlessCPUs uint64
	// ChargedGPUSeconds and ChargedCPUSeconds are the parts of GPUSeconds and CPUSeconds that were charged. WallSeconds is the run time charged.
	ChargedGPUSeconds, ChargedCPUSeconds, WallSeconds uint64
}

// with adds up. Subtracting is adding the negative: sums of whole numbers come out right in any order.
func (u Use) with(o Use) Use {
	return Use{
		u.Submitted + o.Submitted, u.Jobs + o.Jobs, u.Nodes + o.Nodes, u.CPUs + o.CPUs, u.GPUs + o.GPUs, u.MemoryMB + o.MemoryMB,
		u.Units + o.Units, u.GPUSeconds + o.GPUSeconds, u.CPUSeconds + o.CPUSeconds,
		u.EndlessGPUs + o.EndlessGPUs, u.EndlessCPUs + o.EndlessCPUs,
		u.ChargedGPUSeconds + o.ChargedGPUSeconds, u.ChargedCPUSeconds + o.ChargedCPUSeconds, u.WallSeconds + o.WallSeconds,
	}
}

func (u Use) negative() Use {
	return Use{
		-u.Submitted, -u.Jobs, -u.Nodes, -u.CPUs, -u.GPUs, -u.MemoryMB, -u.Units, -u.GPUSeconds, -u.CPUSeconds, -u.EndlessGPUs, -u.EndlessCPUs,
		-u.ChargedGPUSeconds, -u.ChargedCPUSeconds, -u.WallSeconds,
	}
}

// Less returns what is left of a sum without a part of it.
func (u Use) Less(part Use) Use { return u.with(part.negative()) }

type sum struct {
	Key
	Use
	// repeats is by how much Use.Nodes exceeds the number of distinct nodes.
	repeats int64
}

// Sums is the readable part. A published one never changes.
type Sums struct {
	sums *table.Index[sum]
	// parents has the account above each, partitions the quality of service of each that has one. Both are replaced, never changed.
	parents, partitions map[string]string
}

// NewSums returns sums of nothing.
func NewSums() Sums {
	return Sums{sums: table.NewIndex(func(a, b sum) bool { return a.less(b.Key) })}
}

// Clone returns a copy that never changes, in constant time.
func (s *Sums) Clone() Sums { return Sums{s.sums.Clone(), s.parents, s.partitions} }

// Parents has the account above each, Partitions the quality of service of each partition that has one. They must not be changed.
func (s *Sums) Parents() map[string]string    { return s.parents }
func (s *Sums) Partitions() map[string]string { return s.partitions }

// Of returns a sum.
func (s *Sums) Of(key Key) Use { return s.get(key).Use }

func (s *Sums) get(key Key) sum {
	found, _ := s.sums.Get(sum{Key: key})
	found.Key = key
	return found
}

// Above yields an account and those above it, up to the root. Accounts that do not exist have nothing above them.
func (s *Sums) Above(account string) func(func(string) bool) {
	return func(yield func(string) bool) {
		for account != "" && yield(account) {
			account = s.parents[account]
		}
	}
}

// Submitted returns how many jobs an account has itself, without those below it.
func (s *Sums) Submitted(account string) (jobs uint64) {
	for x := range s.sums.From(sum{Key: Key{Member, account, ""}}) {
		if x.Kind != Member || x.Name != account {
			break
		}
		jobs += x.Use.Submitted
	}
	return jobs
}

// Subject is who jobs are for.
type Subject struct {
	Account, User, Qos, PartitionQos string
}

// SubjectOf returns who a job is for.
func (s *Sums) SubjectOf(j *apiv1.Job) Subject { return s.SubjectIn(j, j.Status.Partition) }

// SubjectIn returns who it would be for in a partition.
func (s *Sums) SubjectIn(j *apiv1.Job, partition string) Subject {
	sub := Subject{Account: j.Spec.Account, User: j.Owner.User, Qos: j.Spec.Qos, PartitionQos: s.partitions[partition]}
	if sub.PartitionQos == sub.Qos {
		sub.PartitionQos = ""
	}
	return sub
}

// Keys yields the sums that jobs of a subject are in, licences not counted.
func (s *Sums) Keys(sub Subject) func(func(Key) bool) {
	return func(yield func(Key) bool) {
		if sub.Account != "" {
			for account := range s.Above(sub.Account) {
				if !yield(Key{Account, account, ""}) {
					return
				}
			}
			if !yield(Key{Member, sub.Account, sub.User}) {
				return
			}
		}
		for _, qos := range [...]string{sub.Qos, sub.PartitionQos} {
			if qos != "" && (!yield(Key{Qos, qos, ""}) || !yield(Key{QosUser, qos, sub.User}) ||
				sub.Account != "" && !yield(Key{QosAccount, qos, sub.Account})) {
				return
			}
		}
	}
}

// Equal compares two sets of sums, for tests.
func (s *Sums) Equal(o *Sums) (Key, bool) {
	for _, pair := range [][2]*Sums{{s, o}, {o, s}} {
		for x := range pair[0].sums.All() {
			if pair[1].get(x.Key) != x {
				return x.Key, false
			}
		}
	}
	return Key{}, maps.Equal(s.parents, o.parents) && maps.Equal(s.partitions, o.partitions)
}
