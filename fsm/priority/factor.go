package priority

import (
	"cmp"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Weighed reports whether anything besides the order of submission and what users and operators set decides about the order.
func Weighed(s *apiv1.Settings) bool {
	p := s.GetPriority()
	return p.GetAgeWeight()|p.GetFairShareWeight()|p.GetJobSizeWeight()|p.GetPartitionWeight()|p.GetQosWeight() != 0
}

// Scale is what factors are relative to. It holds for one view.
type Scale struct {
	view        *state.View
	settings    *apiv1.PrioritySettings
	shares      *Shares
	partition   uint64 // highest factor
	qos         uint64 // highest priority
	seconds     int64
	ageS, nodes uint64
}

// ScaleAt returns the scale of a view at a time in seconds since 1970. shares may be older than the view; nil builds them if they are needed.
func ScaleAt(v *state.View, shares *Shares, seconds int64) *Scale {
	p := v.Settings().GetPriority()
	s := &Scale{view: v, settings: p, shares: shares, seconds: seconds, ageS: uint64(p.GetAgeMaxS()), nodes: uint64(max(1, v.NodeCount()))}
	s.ageS = cmp.Or(s.ageS, ageMaxS)
	if shares == nil && p.GetFairShareWeight() > 0 {
		s.shares = SharesAt(v, seconds)
	}
	for _, part := range v.Configuration().GetPartitions() {
		s.partition = max(s.partition, uint64(part.PriorityFactor))
	}
	for e := range v.Entries(state.EntryQos) {
		s.qos = max(s.qos, uint64(e.GetQos().Priority))
	}
	return s
}

// Factors returns what the priority of a job in a partition is made of.
func (s *Scale) Factors(j *apiv1.Job, partition string) *apiv1.PriorityFactors {
	f := &apiv1.PriorityFactors{
		JobId: j.Id, Priority: j.Status.Priority, Nice: j.Spec.Nice, Fixed: j.Spec.Priority != 0, User: j.Owner.User, Account: j.Spec.Account,
		PartitionName: partition, QosName: j.Spec.Qos, SiteFactor: j.Spec.SiteFactor, FactorsPpm: make([]uint32, 5),
	}
	if f.Fixed {
		return f
	}
	f.FactorsPpm[0] = s.age(j.Status.EligibleTime)
	if s.shares != nil {
		f.FactorsPpm[1] = s.shares.Factor(j.Spec.Account, j.Owner.User)
	}
	f.FactorsPpm[2] = ratio(min(s.nodes, shape.Of(j.Spec.Resources).NodesMin), s.nodes)
	if s.settings.GetFavorSmall() {
		f.FactorsPpm[2] = million - f.FactorsPpm[2]
	}
	f.FactorsPpm[3] = ratio(uint64(s.view.Partition(partition).GetPriorityFactor()), s.partition)
	f.FactorsPpm[4] = ratio(uint64(quota.QosOf(s.view, j.Spec.Qos).GetPriority()), s.qos)
	w := s.settings
	sum := uint64(f.Priority)
	for i, part := range []struct {
		weight uint32
		points *uint32
	}{
		{w.GetAgeWeight(), &f.Age}, {w.GetFairShareWeight(), &f.FairShare}, {w.GetJobSizeWeight(), &f.JobSize},
		{w.GetPartitionWeight(), &f.Partition}, {w.GetQosWeight(), &f.Qos},
	} {
		*part.points = uint32(uint64(part.weight) * uint64(f.FactorsPpm[i]) / million)
		sum += uint64(*part.points)
	}
	f.Priority = uint32(min(sum, uint64(^uint32(0))))
	return f
}

// Of returns the priority of a job: the highest that it has in a partition where it may run.
func (s *Scale) Of(j *apiv1.Job) uint32 {
	highest := uint32(0)
	for _, p := range Partitions(j) {
		highest = max(highest, s.Factors(j, p).Priority)
	}
	return highest
}

// Partitions returns the partitions to which a waiting job may go.
func Partitions(j *apiv1.Job) []string {
	if len(j.Spec.Partitions) > 0 {
		return j.Spec.Partitions
	}
	return []string{j.Status.Partition}
}

// age is the time since a job could have started; one that is held or whose time has not come has none.
func (s *Scale) age(since *timestamppb.Timestamp) uint32 {
	if since == nil || since.Seconds >= s.seconds {
		return 0
	}
	return ratio(min(s.ageS, uint64(s.seconds-since.Seconds)), s.ageS)
}

func ratio(a, whole uint64) uint32 {
	if whole == 0 {
		return 0
	}
	return uint32(a * million / whole)
}
