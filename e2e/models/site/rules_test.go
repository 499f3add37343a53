package site

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/quota"
	"github.com/muster-hpc/muster/fsm/tally"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// change is something that a person does, which can keep a training pending after its next interruption.
type change struct {
	name string
	// reason is the WaitReason that it causes, without the prefix.
	reason string
	// apply returns what takes the change back. The team has a run.
	apply func(w *world, t *team) (undo func())
}

// excusedReasons says why no change causes the other reasons.
var excusedReasons = map[string]string{
	"UNSPECIFIED":          "it is no reason",
	"PRIORITY":             "the busy queue causes it",
	"CLEANING":             "every interruption causes it",
	"LAUNCH_BACKOFF":       "the pauses of an outage cause it",
	"JOB_HELD_RECOVERY":    "an outage that lasts causes it",
	"NON_ZERO_EXIT_CODE":   "it is of ended jobs",
	"TIME_LIMIT":           "it is of ended jobs",
	"NODE_DOWN":            "it is of ended jobs",
	"JOB_LAUNCH_FAILURE":   "it is of ended jobs",
	"OUT_OF_MEMORY":        "it is of ended jobs",
	"RAISED_SIGNAL":        "it is of ended jobs",
	"DEADLINE":             "it is of ended jobs; some trainings have a deadline",
	"JOB_ARRAY_TASK_LIMIT": "no training here is an array",
	"RESTORE":              "Manual cannot follow a restore; e2e/controllers/backup does",
	"JOB_HELD_RESTORE":     "Manual cannot follow a restore; e2e/controllers/backup does",
	"NODES_STARTING":       "the site has no pools; e2e/operations/pools has",
	"POOL_UNAVAILABLE":     "the site has no pools; e2e/operations/pools has",
}

var changes = slices.Concat(partitionChanges, jobChanges, otherChanges, limitChanges())

var partitionChanges = []change{
	ofPartition("down", "PARTITION_DOWN", func(p *apiv1.Partition, _ *team) { p.Down = true }),
	ofPartition("max_nodes", "PARTITION_NODE_LIMIT", func(p *apiv1.Partition, _ *team) { p.MaxNodes = 1 }),
	ofPartition("min_nodes", "", func(p *apiv1.Partition, _ *team) { p.MinNodes = 6 }),
	ofPartition("max_time_s", "PARTITION_TIME_LIMIT", func(p *apiv1.Partition, _ *team) { p.MaxTimeS = seconds(2 * day) }),
	ofPartition("nodes", "", func(p *apiv1.Partition, _ *team) { p.Nodes = "n[8-10]" }),
	ofPartition("max_cpus_per_node", "", func(p *apiv1.Partition, _ *team) { p.MaxCpusPerNode = nodeCPUs / 2 }),
	ofPartition("allow_accounts", "", func(p *apiv1.Partition, _ *team) { p.AllowAccounts = []string{"school"} }),
	ofPartition("deny_accounts", "", func(p *apiv1.Partition, t *team) { p.DenyAccounts = []string{t.account} }),
	ofPartition("allow_qos", "", func(p *apiv1.Partition, _ *team) { p.AllowQos = []string{"normal"} }),
	ofPartition("deny_qos", "", func(p *apiv1.Partition, t *team) { p.DenyQos = []string{t.qos} }),
}

func ofPartition(field protoreflect.Name, reason string, edit func(*apiv1.Partition, *team)) change {
	return change{"partition's " + string(field), reason, func(w *world, t *team) func() {
		w.configure(func(c *apiv1.Configuration) { edit(c.Partitions[0], t) })
		return func() {
			w.configure(func(c *apiv1.Configuration) {
				p := c.Partitions[0]
				p.ProtoReflect().Clear(p.ProtoReflect().Descriptor().Fields().ByName(field))
				if p.Nodes == "" {
					p.Nodes = "ALL"
				}
			})
		}
	}}
}

func (w *world) configure(edit func(*apiv1.Configuration)) {
	c := proto.CloneOf(w.view.Configuration())
	edit(c)
	w.try(root, &logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
}

var jobChanges = []change{
	{"hold by the owner", "JOB_HELD_USER", func(w *world, t *team) func() { return w.requeueHeld(t.user, t.run) }},
	{"hold by an operator", "JOB_HELD_ADMIN", func(w *world, t *team) func() {
		j := t.run
		w.after(2*checkTime, func() {
			w.updateJob(root, j, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{Hold: true}})
		})
		return w.requeueHeld(root, j)
	}},
	{"begin time", "BEGIN_TIME", func(w *world, t *team) func() {
		begin := timestamppb.New(w.now.Add(w.between(time.Hour, 6*time.Hour)))
		w.requeueWith(t.run, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_BeginTime{BeginTime: begin}})
		return func() {}
	}},
	{"dependency", "DEPENDENCY", func(w *world, t *team) func() { return w.dependOnHeldJob(t.run, false) }},
	{"failed dependency", "DEPENDENCY_NEVER_SATISFIED", func(w *world, t *team) func() { return w.dependOnHeldJob(t.run, true) }},
}

func (w *world) requeueHeld(who *apiv1.Principal, j *job) (release func()) {
	w.save(j, false)
	w.updateJob(who, j, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}, RequeueHold: true})
	return func() { w.release(j) }
}

func (w *world) release(j *job) {
	w.updateJob(root, j, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{Hold: false}})
}

// requeueWith makes a change that only a pending job can have.
func (w *world) requeueWith(j *job, request *apiv1.UpdateJobRequest) {
	release := w.requeueHeld(j.owner, j)
	w.after(2*checkTime, func() {
		w.updateJob(j.owner, j, request)
		release()
	})
}

func (w *world) dependOnHeldJob(j *job, fails bool) (undo func()) {
	other := w.submit(&job{owner: student}, &apiv1.JobSpec{
		Partitions: []string{lowPartition}, Hold: true, TimeLimitS: 60, Resources: &apiv1.ResourceRequest{NodesMin: 1},
	})
	if other == nil {
		return func() {}
	}
	w.requeueWith(j, dependingOn(&apiv1.Dependency{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: other.id}))
	if fails {
		w.after(3*checkTime, func() { w.cancel(other) })
	}
	return func() {
		w.updateJob(j.owner, j, dependingOn())
		w.cancel(other)
	}
}

func dependingOn(list ...*apiv1.Dependency) *apiv1.UpdateJobRequest {
	return &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Dependency{Dependency: &apiv1.DependencyChange{Dependencies: list}}}
}

var otherChanges = []change{
	{"licences", "LICENSES", func(w *world, t *team) func() {
		w.setLicenses(t, licenses-1)
		return func() { w.setLicenses(t, licenses) }
	}},
	{"features", "BAD_CONSTRAINTS", func(w *world, _ *team) func() {
		for _, n := range w.nodes[2:] {
			w.setFeatures(n, "slow")
		}
		return w.restoreFeatures
	}},
	{"drains", "REQ_NODE_NOT_AVAIL", func(w *world, _ *team) func() {
		for _, n := range w.nodes[2:] {
			w.updateNode(n, &apiv1.UpdateNodesRequest{Reason: "cooling", Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}})
		}
		return w.repairAll
	}},
	{"urgent job", "RESOURCES", func(w *world, _ *team) func() {
		w.submitShortJob(urgentPartition, uint32(len(w.nodes)-2), 6*time.Hour)
		return func() {}
	}},
	{"QOS of the account", "", func(w *world, t *team) func() {
		w.editAccounts(t, func(a *apiv1.Account, _ *apiv1.Qos) { a.Qos = []string{"normal"} })
		return func() { w.restoreAccess(t) }
	}},
	{"users of the account", "", func(w *world, t *team) func() {
		w.editAccounts(t, func(a *apiv1.Account, _ *apiv1.Qos) { a.Users = nil })
		return func() { w.restoreAccess(t) }
	}},
	{"deletion of the reservation", "RESERVATION_DELETED", func(w *world, t *team) func() {
		w.deleteReservation(w.view.Job(t.run.id).Spec.Reservation)
		return func() {}
	}},
	{"users of the reservation", "", func(w *world, t *team) func() {
		name := w.view.Job(t.run.id).Spec.Reservation
		w.admit(name, student)
		return func() { w.admit(name, t.user) }
	}},
	{"size of the reservation", "RESERVATION", func(w *world, t *team) func() {
		name := w.view.Job(t.run.id).Spec.Reservation
		size := w.reservation(name).GetNodeCount()
		w.editReservation(name, func(r *apiv1.Reservation) { r.NodeCount, r.Spares, r.NodeList, r.Nodes = 1, 0, "", nil })
		return func() { w.editReservation(name, func(r *apiv1.Reservation) { r.NodeCount = size }) }
	}},
}

func (w *world) setLicenses(t *team, count uint32) {
	w.configure(func(c *apiv1.Configuration) { c.Settings.Licenses[slices.Index(w.teams, t)].Count = count })
}

func (w *world) setFeatures(n *node, names ...string) {
	w.updateNode(n, &apiv1.UpdateNodesRequest{Change: &apiv1.UpdateNodesRequest_Features{Features: &apiv1.NodeFeatures{Names: names}}})
}

func (w *world) restoreFeatures() {
	for _, n := range w.nodes[1:] {
		w.setFeatures(n)
	}
}

func (w *world) repairAll() {
	for _, n := range w.nodes[1:] {
		w.repair(n)
	}
}

func (w *world) admit(reservation string, user *apiv1.Principal) {
	w.editReservation(reservation, func(r *apiv1.Reservation) { r.Users = []string{user.Name} })
}

func (w *world) editAccounts(t *team, edit func(*apiv1.Account, *apiv1.Qos)) {
	a, q := proto.CloneOf(quota.AccountOf(w.view, t.account)), proto.CloneOf(quota.QosOf(w.view, t.qos))
	edit(a, q)
	t.limitsChanged = w.now
	request := &apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{a}, Qos: []*apiv1.Qos{q}}
	w.try(root, &logv1.Command{Op: &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{Request: request}}})
}

func (w *world) restoreAccess(t *team) {
	w.editAccounts(t, func(a *apiv1.Account, _ *apiv1.Qos) {
		if a.Qos = t.initialAccount().Qos; len(a.Users) == 0 {
			a.Users = t.initialAccount().Users
		}
	})
}

// holder is one of the places that have limits.
type holder struct {
	reason string
	// name is what messages call it, and key is that of its usage.
	name   func(*team) string
	key    func(*team) tally.Key
	limits func(*apiv1.Account, *apiv1.Qos) **apiv1.Limits
}

var holders = []holder{
	{
		"ASSOCIATION_LIMIT", func(t *team) string { return "account " + t.account },
		func(t *team) tally.Key { return tally.Key{Kind: tally.Account, Name: t.account} },
		func(a *apiv1.Account, _ *apiv1.Qos) **apiv1.Limits { return &a.Limits },
	},
	{
		"ASSOCIATION_LIMIT", func(t *team) string { return "user " + t.user.Name + " in account " + t.account },
		func(t *team) tally.Key { return tally.Key{Kind: tally.Member, Name: t.account, Of: t.user.Name} },
		func(a *apiv1.Account, _ *apiv1.Qos) **apiv1.Limits { return &a.UserLimits },
	},
	{
		"QOS_LIMIT", func(t *team) string { return "qos " + t.qos },
		func(t *team) tally.Key { return tally.Key{Kind: tally.Qos, Name: t.qos} },
		func(_ *apiv1.Account, q *apiv1.Qos) **apiv1.Limits { return &q.Limits },
	},
}

// limitChanges has a change for each field of Limits. It sets the limit of one holder to about what the run needs.
func limitChanges() (list []change) {
	fields := (&apiv1.Limits{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		field, h := fields.Get(i), holders[i%len(holders)]
		reason := ""
		if field.Name() == "gpus" || field.Name() == "nodes" {
			reason = h.reason
		}
		list = append(list, change{"limit " + string(field.Name()), reason, func(w *world, t *team) func() {
			h := h
			if reason == "" {
				h = oneOf(w, holders...)
			}
			bound := w.boundFor(field.Name(), w.view.Job(t.run.id).Spec, w.view.Sums().Of(h.key(t)))
			value := bound.least - 1
			if bound.isFloor {
				value = bound.least + 1
			} else if bound.perHour > 0 {
				value += uint64(oneOf(w, 0, 2, 30)) * bound.perHour
			}
			w.setLimit(t, h, field, value)
			return func() {
				w.editAccounts(t, func(a *apiv1.Account, q *apiv1.Qos) {
					if limits := *h.limits(a, q); limits != nil {
						limits.ProtoReflect().Clear(field)
					}
				})
			}
		}})
	}
	return list
}

func (w *world) setLimit(t *team, h holder, field protoreflect.FieldDescriptor, value uint64) {
	w.tell("%s of %s is %d", field.Name(), h.name(t), value)
	w.editAccounts(t, func(a *apiv1.Account, q *apiv1.Qos) {
		limits := h.limits(a, q)
		if *limits == nil {
			*limits = &apiv1.Limits{}
		}
		if field.Kind() == protoreflect.Uint32Kind {
			(*limits).ProtoReflect().Set(field, protoreflect.ValueOfUint32(uint32(value)))
		} else {
			(*limits).ProtoReflect().Set(field, protoreflect.ValueOfUint64(value))
		}
	})
}

func (w *world) liftLimits(t *team) {
	w.editAccounts(t, func(a *apiv1.Account, q *apiv1.Qos) { a.Limits, a.UserLimits, q.Limits = nil, nil, nil })
}

// grantBudget lets a team use so many nodes for a time, and no more.
func (w *world) grantBudget(t *team, nodes uint32, lasts time.Duration) {
	h := oneOf(w, holders...)
	used := w.view.Sums().Of(h.key(t)).ChargedGPUSeconds / 60
	field := (&apiv1.Limits{}).ProtoReflect().Descriptor().Fields().ByName("gpu_minutes")
	w.setLimit(t, h, field, used+uint64(nodes)*nodeGPUs*uint64(lasts/time.Minute))
}

// changeRule makes a change for some time.
func (w *world) changeRule(t *team, c change, lasts time.Duration) {
	w.tell("change for job %d: %s", t.run.id, c.name)
	w.counts["changes of rules"]++
	undo := c.apply(w, t)
	w.after(lasts, func() {
		w.tell("taken back: %s", c.name)
		undo()
	})
}
