package server

import (
	"slices"

	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// limitUses returns the limits of the associations in shares and of all QOS, each with what counts against it.
func limitUses(view *state.View, shares []*apiv1.Share) (all []*apiv1.LimitUse) {
	add := func(entry *apiv1.LimitUse, key tally.Key) {
		entry.Used = asLimits(quota.InUse(view, key))
		isIdlePart := (key.Kind == tally.QosUser || key.Kind == tally.QosAccount) && entry.Used.GetSubmitted() == 0
		if !isIdlePart {
			all = append(all, entry)
		}
	}
	var accounts, users []string
	for _, share := range shares {
		account, user := share.Account, share.User
		if user == "" {
			add(&apiv1.LimitUse{Account: account, Limits: quota.AccountOf(view, account).GetLimits()}, tally.Key{Kind: tally.Account, Name: account})
			accounts = append(accounts, account)
			continue
		}
		add(&apiv1.LimitUse{Account: account, User: user, Limits: quota.MemberLimits(view, account, user)}, tally.Key{Kind: tally.Member, Name: account, Of: user})
		users = append(users, user)
	}
	slices.Sort(users)
	users = slices.Compact(users)
	for e := range view.Entries(state.EntryQos) {
		qos := e.GetQos()
		add(&apiv1.LimitUse{Qos: qos.Name, Limits: qos.Limits}, tally.Key{Kind: tally.Qos, Name: qos.Name})
		for _, account := range accounts {
			add(&apiv1.LimitUse{Qos: qos.Name, Account: account, Limits: qos.AccountLimits}, tally.Key{Kind: tally.QosAccount, Name: qos.Name, Of: account})
		}
		for _, user := range users {
			add(&apiv1.LimitUse{Qos: qos.Name, User: user, Limits: qos.UserLimits}, tally.Key{Kind: tally.QosUser, Name: qos.Name, Of: user})
		}
	}
	return all
}

func asLimits(u tally.Use) *apiv1.Limits {
	narrow := func(n uint64) *uint32 { return new(uint32(min(n, 1<<32-1))) }
	return &apiv1.Limits{
		Jobs: narrow(u.Jobs), Submitted: narrow(u.Submitted), Nodes: narrow(u.Nodes), Cpus: narrow(u.CPUs), Gpus: narrow(u.GPUs), MemoryMb: &u.MemoryMB,
		CpuMinutes: new(u.CPUSeconds / 60), GpuMinutes: new(u.GPUSeconds / 60), WallS: narrow(u.WallSeconds),
		RunningCpuMinutes: new((u.CPUSeconds - u.ChargedCPUSeconds) / 60), RunningGpuMinutes: new((u.GPUSeconds - u.ChargedGPUSeconds) / 60),
	}
}
