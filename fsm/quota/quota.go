package quota

import (
	"cmp"
	"fmt"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// NoLimit as a bound bounds nothing.
const NoLimit = ^uint64(0)

// Quota bounds what some jobs have together.
type Quota struct {
	// Name is unique, and for sentences: "account physics", "user ann in account physics", "licence matlab".
	Name string
	// Key is the sum that it bounds.
	Key tally.Key
	// Limits are in force; nil for a licence.
	Limits *apiv1.Limits
	// Units are those of a licence, NoLimit for other quotas.
	Units uint64
	// Deny refuses jobs that could never run under it.
	Deny bool
	// isOfRunning makes its minutes bound only what running jobs may still use.
	isOfRunning bool
}

// Reason returns why jobs wait for it.
func (q *Quota) Reason() apiv1.WaitReason {
	switch q.Key.Kind {
	case tally.License:
		return apiv1.WaitReason_WAIT_REASON_LICENSES
	case tally.Account, tally.Member:
		return apiv1.WaitReason_WAIT_REASON_ASSOCIATION_LIMIT
	default:
		return apiv1.WaitReason_WAIT_REASON_QOS_LIMIT
	}
}

// Enforced reports whether limits of accounts and qualities of service hold.
func Enforced(v *state.View) bool { return v.Settings().GetEnforceAccounts() }

// Of returns the quotas of jobs of a subject that bound anything. Licences are apart: see Licence.
func Of(v *state.View, who tally.Subject) []Quota {
	if !Enforced(v) {
		return nil
	}
	var all []Quota
	add := func(key tally.Key, name string, limits *apiv1.Limits, deny bool) {
		if limits != nil {
			all = append(all, Quota{Name: name, Key: key, Limits: limits, Units: NoLimit, Deny: deny})
		}
		if limits != nil && (limits.RunningCpuMinutes != nil || limits.RunningGpuMinutes != nil) {
			running := &apiv1.Limits{CpuMinutes: limits.RunningCpuMinutes, GpuMinutes: limits.RunningGpuMinutes}
			all = append(all, Quota{Name: "the running jobs of " + name, Key: key, Limits: running, Units: NoLimit, isOfRunning: true})
		}
	}
	for key := range v.Sums().Keys(who) {
		switch key.Kind {
		case tally.Account:
			add(key, "account "+key.Name, AccountOf(v, key.Name).GetLimits(), false)
		case tally.Member:
			add(key, fmt.Sprintf("user %s in account %s", key.Of, key.Name), MemberLimits(v, key.Name, key.Of), false)
		case tally.Qos:
			q := QosOf(v, key.Name)
			add(key, "qos "+key.Name, q.GetLimits(), q.GetDenyOnLimit())
		case tally.QosUser:
			q := QosOf(v, key.Name)
			add(key, fmt.Sprintf("user %s in qos %s", key.Of, key.Name), q.GetUserLimits(), q.GetDenyOnLimit())
		case tally.QosAccount:
			q := QosOf(v, key.Name)
			add(key, fmt.Sprintf("account %s in qos %s", key.Of, key.Name), q.GetAccountLimits(), q.GetDenyOnLimit())
		case tally.License:
		}
	}
	return all
}

// InUse returns a sum as limits count it: from level.SharedNodes on, a node that several of its jobs share counts once.
func InUse(v *state.View, key tally.Key) tally.Use {
	sum := v.Sums().Of(key)
	if v.Level() >= level.SharedNodes {
		sum.Nodes = v.Sums().DistinctNodes(key)
	}
	return sum
}

// Licence returns the quota of a licence; false if the cluster does not count one of that name.
func Licence(v *state.View, name string) (Quota, bool) {
	for _, l := range v.Settings().GetLicenses() {
		if l.Name == name {
			return Quota{Name: "licence " + name, Key: tally.Key{Kind: tally.License, Name: name}, Units: uint64(l.Count)}, true
		}
	}
	return Quota{}, false
}

// AccountOf returns an account, or nil.
func AccountOf(v *state.View, name string) *apiv1.Account {
	return v.Entry(state.EntryAccount.Key(name)).GetAccount()
}

// QosOf returns a quality of service, or nil.
func QosOf(v *state.View, name string) *apiv1.Qos { return v.Entry(state.EntryQos.Key(name)).GetQos() }

// UserOf returns a user, or nil.
func UserOf(v *state.View, name string) *apiv1.User {
	return v.Entry(state.EntryUser.Key(name)).GetUser()
}

// MembershipOf returns a user's place in an account, or nil.
func MembershipOf(a *apiv1.Account, user string) *apiv1.Membership {
	for _, m := range a.GetUsers() {
		if m.User == user {
			return m
		}
	}
	return nil
}

// MemberLimits returns the limits of a user in an account; nil if nothing bounds the user there.
func MemberLimits(v *state.View, account, user string) *apiv1.Limits {
	member := MembershipOf(AccountOf(v, account), user)
	limits := member.GetLimits()
	for above := range v.Sums().Above(account) {
		limits = over(limits, AccountOf(v, above).GetUserLimits())
	}
	if member == nil || cmp.Or(member.GroupJobs, member.GroupSubmitted) == nil {
		return limits
	}
	own := cmp.Or(limits, &apiv1.Limits{})
	return over(&apiv1.Limits{Jobs: stricter(member.GroupJobs, own.Jobs), Submitted: stricter(member.GroupSubmitted, own.Submitted)}, limits)
}

// stricter returns the lower of two limits, of which nil is none.
func stricter(a, b *uint32) *uint32 {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	return new(min(*a, *b))
}

// over returns limits with what they leave open taken from others.
func over(limits, lower *apiv1.Limits) *apiv1.Limits {
	switch {
	case lower == nil:
		return limits
	case limits == nil:
		return lower
	}
	return &apiv1.Limits{
		Jobs: cmp.Or(limits.Jobs, lower.Jobs), Submitted: cmp.Or(limits.Submitted, lower.Submitted), Nodes: cmp.Or(limits.Nodes, lower.Nodes),
		Cpus: cmp.Or(limits.Cpus, lower.Cpus), Gpus: cmp.Or(limits.Gpus, lower.Gpus), MemoryMb: cmp.Or(limits.MemoryMb, lower.MemoryMb),
		GpuMinutes: cmp.Or(limits.GpuMinutes, lower.GpuMinutes), CpuMinutes: cmp.Or(limits.CpuMinutes, lower.CpuMinutes),
		JobTimeS: cmp.Or(limits.JobTimeS, lower.JobTimeS), JobNodes: cmp.Or(limits.JobNodes, lower.JobNodes),
		JobCpus: cmp.Or(limits.JobCpus, lower.JobCpus), JobGpus: cmp.Or(limits.JobGpus, lower.JobGpus),
		NodeCpus: cmp.Or(limits.NodeCpus, lower.NodeCpus), NodeGpus: cmp.Or(limits.NodeGpus, lower.NodeGpus),
		NodeMemoryMb: cmp.Or(limits.NodeMemoryMb, lower.NodeMemoryMb), WallS: cmp.Or(limits.WallS, lower.WallS),
		JobCpuMinutes: cmp.Or(limits.JobCpuMinutes, lower.JobCpuMinutes), JobGpuMinutes: cmp.Or(limits.JobGpuMinutes, lower.JobGpuMinutes),
		RunningCpuMinutes: cmp.Or(limits.RunningCpuMinutes, lower.RunningCpuMinutes),
		RunningGpuMinutes: cmp.Or(limits.RunningGpuMinutes, lower.RunningGpuMinutes), JobMinNodes: cmp.Or(limits.JobMinNodes, lower.JobMinNodes),
		JobMinCpus: cmp.Or(limits.JobMinCpus, lower.JobMinCpus), JobMinGpus: cmp.Or(limits.JobMinGpus, lower.JobMinGpus),
	}
}
