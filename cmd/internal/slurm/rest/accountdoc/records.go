package accountdoc

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

type object = document.Object

// Qos returns the selected QOS.
func (t *Tree) Qos(names Selection) (records []object) {
	for _, q := range t.qos {
		if names.has(q.Name) {
			records = append(records, describeQos(q))
		}
	}
	return records
}

func describeQos(q *apiv1.Qos) object {
	all, user, account := orUnlimited(q.Limits), orUnlimited(q.UserLimits), orUnlimited(q.AccountLimits)
	flags, usageFactor, preemptMode := document.List(), 1.0, "DISABLED"
	if q.DenyOnLimit {
		flags = append(flags, "DENY_LIMIT")
	}
	if q.UsageFactor != nil {
		usageFactor = float64(*q.UsageFactor) / 1000
	}
	if q.PreemptMode != "" && q.PreemptMode != "off" {
		preemptMode = strings.ToUpper(q.PreemptMode)
	}
	preemptModes := document.List(preemptMode)
	if q.PreemptWithin {
		preemptModes = append(preemptModes, "WITHIN")
	}
	return nest(slices.Concat(object{
		{Key: "name", Value: q.Name}, {Key: "description", Value: q.Description}, {Key: "id", Value: 0}, {Key: "flags", Value: flags},
		{Key: "priority", Value: document.Number(q.Priority)},
		{Key: "usage_factor", Value: document.Number(usageFactor)},
		{Key: "preempt.list", Value: document.List(q.Preempts...)},
		{Key: "preempt.mode", Value: preemptModes},
		{Key: "preempt.exempt_time", Value: limit(q.PreemptExemptS)},
		{Key: "limits.grace_time", Value: q.PreemptGraceS},
		{Key: "limits.max.active_jobs.count", Value: limit(all.Jobs)},
		{Key: "limits.max.jobs.count", Value: limit(all.Submitted)},
		{Key: "limits.max.jobs.active_jobs.per.account", Value: limit(account.Jobs)},
		{Key: "limits.max.jobs.active_jobs.per.user", Value: limit(user.Jobs)},
		{Key: "limits.max.jobs.per.account", Value: limit(account.Submitted)},
		{Key: "limits.max.jobs.per.user", Value: limit(user.Submitted)},
		{Key: "limits.max.tres.total", Value: tresInUse(all)},
		{Key: "limits.max.tres.minutes.total", Value: tresMinutes(all)},
		{Key: "limits.max.tres.per.account", Value: tresInUse(account)},
		{Key: "limits.max.tres.per.user", Value: tresInUse(user)},
		{Key: "limits.max.tres.per.job", Value: tresPerJob(all)},
		{Key: "limits.max.wall_clock.per.job", Value: wallMinutes(all.JobTimeS)},
		{Key: "limits.max.wall_clock.per.qos", Value: wallMinutes(all.WallS)},
		{Key: "limits.max.tres.per.node", Value: tresPerNode(all)},
		{Key: "limits.max.tres.minutes.per.job", Value: tresMinutesPerJob(all)},
		{Key: "limits.max.tres.minutes.per.qos", Value: tresRunningMinutes(all)},
		{Key: "limits.min.tres.per.job", Value: tresInUse(&apiv1.Limits{Cpus: all.JobMinCpus, Nodes: all.JobMinNodes, Gpus: all.JobMinGpus})},
	},
		unlimited("usage_threshold", "limits.factor", "limits.min.priority_threshold", "limits.max.active_jobs.accruing",
			"limits.max.accruing.per.account", "limits.max.accruing.per.user"),
		emptyLists("limits.max.tres.minutes.per.account", "limits.max.tres.minutes.per.user")))
}

// Associations returns the associations of the selected accounts and users.
func (t *Tree) Associations(accounts, users Selection) (records []object) {
	for _, a := range t.associations {
		if accounts.has(a.account.Name) && users.has(a.member.GetUser()) {
			records = append(records, t.describeAssociation(a))
		}
	}
	return records
}

func (t *Tree) describeAssociation(a association) object {
	group, shares := orUnlimited(a.account.Limits), a.account.Shares
	groupJobs, groupSubmitted := group.Jobs, group.Submitted
	if a.member != nil {
		group, shares, groupJobs, groupSubmitted = orUnlimited(a.member.Limits), a.member.Shares, a.member.GroupJobs, a.member.GroupSubmitted
	}
	return nest(slices.Concat(t.identify(a), object{
		{Key: "parent_account", Value: a.parent}, {Key: "lineage", Value: a.lineage}, {Key: "comment", Value: ""},
		{Key: "is_default", Value: t.users[a.member.GetUser()].GetDefaultAccount() == a.account.Name},
		{Key: "shares_raw", Value: max(1, shares)},
		{Key: "qos", Value: a.allowedQos()},
		{Key: "default.qos", Value: a.defaultQos},
		{Key: "max.jobs.per.count", Value: limit(groupJobs)},
		{Key: "max.jobs.per.submitted", Value: limit(groupSubmitted)},
		{Key: "max.jobs.per.wall_clock", Value: wallMinutes(a.userLimits.JobTimeS)},
		{Key: "max.jobs.active", Value: limit(a.userLimits.Jobs)},
		{Key: "max.jobs.total", Value: limit(a.userLimits.Submitted)},
		{Key: "max.tres.total", Value: tresInUse(group)},
		{Key: "max.tres.group.minutes", Value: tresMinutes(group)},
		{Key: "max.tres.per.job", Value: tresPerJob(a.userLimits)},
		{Key: "max.tres.per.node", Value: tresPerNode(a.userLimits)},
		{Key: "max.tres.minutes.per.job", Value: tresMinutesPerJob(a.userLimits)},
		{Key: "max.tres.group.active", Value: tresRunningMinutes(group)},
		{Key: "max.per.account.wall_clock", Value: wallMinutes(group.WallS)},
	},
		unlimited("priority", "min.priority_threshold", "max.jobs.accruing", "max.jobs.per.accruing"),
		emptyLists("accounting", "flags", "max.tres.minutes.total")))
}

// identify returns the short form of an association.
func (t *Tree) identify(a association) object {
	return object{
		{Key: "account", Value: a.account.Name}, {Key: "cluster", Value: t.cluster}, {Key: "partition", Value: ""},
		{Key: "user", Value: a.member.GetUser()}, {Key: "id", Value: 0},
	}
}

// Accounts returns the selected accounts, each before those below it.
func (t *Tree) Accounts(names Selection) (records []object) {
	for i, a := range t.associations {
		if a.member != nil || !names.has(a.account.Name) {
			continue
		}
		associations, coordinators := []object{}, []object{}
		for _, ofAccount := range t.associations[i : i+1+len(a.account.Users)] {
			associations = append(associations, t.identify(ofAccount))
		}
		for _, name := range a.coordinators {
			coordinators = append(coordinators, a.describeCoordination(name, name))
		}
		records = append(records, object{
			{Key: "name", Value: a.account.Name}, {Key: "description", Value: a.account.Description},
			{Key: "organization", Value: a.account.Organization}, {Key: "flags", Value: document.List()},
			{Key: "associations", Value: associations}, {Key: "coordinators", Value: coordinators},
		})
	}
	return records
}

// describeCoordination says, under a name, whether a user coordinates the account directly or through one above it.
func (a association) describeCoordination(name, user string) object {
	return object{{Key: "name", Value: name}, {Key: "direct", Value: slices.Contains(a.account.Coordinators, user)}}
}

// Users returns the selected users, by name.
func (t *Tree) Users(names Selection) (records []object) {
	associations, coordinated := map[string][]object{}, map[string][]object{}
	for _, a := range t.associations {
		if a.member != nil {
			associations[a.member.User] = append(associations[a.member.User], t.identify(a))
			continue
		}
		for _, user := range a.coordinators {
			coordinated[user] = append(coordinated[user], a.describeCoordination(a.account.Name, user))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(t.users)) {
		if names.has(name) {
			records = append(records, nest(append(object{
				{Key: "name", Value: name}, {Key: "old_name", Value: ""},
				{Key: "administrator_level", Value: document.List(adminLevel(t.users[name]))},
				{Key: "default.account", Value: t.users[name].DefaultAccount}, {Key: "default.wckey", Value: ""},
				{Key: "associations", Value: append([]object{}, associations[name]...)},
				{Key: "coordinators", Value: append([]object{}, coordinated[name]...)},
			}, emptyLists("flags", "wckeys")...)))
		}
	}
	return records
}

func adminLevel(user *apiv1.User) string {
	switch {
	case user.Name == root:
		return "Administrator"
	case user.AdminLevel == apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR:
		return "Operator"
	}
	return "None"
}

func orUnlimited(l *apiv1.Limits) *apiv1.Limits { return cmp.Or(l, &apiv1.Limits{}) }

func limit(n *uint32) object {
	if n == nil {
		return document.Infinite()
	}
	return document.Number(*n)
}

func wallMinutes(seconds *uint32) object {
	if seconds == nil {
		return document.Infinite()
	}
	return document.Number((uint64(*seconds) + 59) / 60)
}

func tresInUse(l *apiv1.Limits) []object {
	return append([]object{}, slices.Concat(tres("cpu", l.Cpus), tres("mem", l.MemoryMb), tres("node", l.Nodes), tres("gres/gpu", l.Gpus))...)
}

func tresPerJob(l *apiv1.Limits) []object {
	return tresInUse(&apiv1.Limits{Cpus: l.JobCpus, Nodes: l.JobNodes, Gpus: l.JobGpus})
}

func tresMinutes(l *apiv1.Limits) []object {
	return append(tres("cpu", l.CpuMinutes), tres("gres/gpu", l.GpuMinutes)...)
}

func tresMinutesPerJob(l *apiv1.Limits) []object {
	return append(tres("cpu", l.JobCpuMinutes), tres("gres/gpu", l.JobGpuMinutes)...)
}

func tresRunningMinutes(l *apiv1.Limits) []object {
	return append(tres("cpu", l.RunningCpuMinutes), tres("gres/gpu", l.RunningGpuMinutes)...)
}

func tresPerNode(l *apiv1.Limits) []object {
	return append([]object{}, slices.Concat(tres("cpu", l.NodeCpus), tres("mem", l.NodeMemoryMb), tres("gres/gpu", l.NodeGpus))...)
}

func tres[N uint32 | uint64](resource string, count *N) []object {
	if count == nil {
		return []object{}
	}
	return []object{document.Tres(resource, uint64(*count))}
}

func unlimited(keys ...string) (members object) {
	for _, key := range keys {
		members = append(members, document.Pair{Key: key, Value: document.Infinite()})
	}
	return members
}

func emptyLists(keys ...string) (members object) {
	for _, key := range keys {
		members = append(members, document.Pair{Key: key, Value: document.List()})
	}
	return members
}

// nest turns members with keys such as "max.jobs.total" into nested objects.
func nest(flat object) (nested object) {
	inner := map[string]object{}
	for _, member := range flat {
		if outer, rest, isNested := strings.Cut(member.Key, "."); isNested {
			inner[outer] = append(inner[outer], document.Pair{Key: rest, Value: member.Value})
		} else {
			nested = append(nested, member)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(inner)) {
		nested = append(nested, document.Pair{Key: key, Value: nest(inner[key])})
	}
	return nested
}
