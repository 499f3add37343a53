package tally

import (
	"maps"
	"slices"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/proto/indexes"
)

// Tally keeps sums up to date.
type Tally struct {
	Sums
	// held is what the jobs with nodes count for.
	held map[uint32]hold
	// tenants has the jobs on each node that are in some sum.
	tenants map[uint32][]tenant
}

type hold struct {
	Subject
	licenses []*apiv1.LicenseRequest
	Use
	nodes nodeSet
}

// New returns a tally of nothing.
func New() *Tally {
	return &Tally{Sums: NewSums(), held: make(map[uint32]hold), tenants: make(map[uint32][]tenant)}
}

func (t *Tally) add(key Key, u Use) {
	total := t.get(key)
	total.Use = total.with(u)
	t.put(total)
}

func (t *Tally) put(s sum) {
	if s == (sum{Key: s.Key}) {
		t.sums.Delete(s)
		return
	}
	t.sums.Put(s)
}

func (t *Tally) addAll(sub Subject, u Use) {
	if u == (Use{}) {
		return
	}
	for key := range t.Keys(sub) {
		t.add(key, u)
	}
}

// waits reports whether a job counts as submitted.
func waits(j *apiv1.Job) bool {
	switch j.GetStatus().GetState() {
	case apiv1.JobState_JOB_STATE_PENDING, apiv1.JobState_JOB_STATE_CONFIGURING, apiv1.JobState_JOB_STATE_RUNNING:
		return true
	default:
		return false
	}
}

// Job takes in that a job changed; before or now is nil if it is new or gone.
func (t *Tally) Job(before, now *apiv1.Job) {
	was, is := waits(before), waits(now)
	if was && is && before.Spec == now.Spec && before.Status.Partition == now.Status.Partition && before.Status.ArrayIndexes == now.Status.ArrayIndexes {
		return
	}
	if was {
		t.addAll(t.SubjectOf(before), Use{Submitted: Elements(before)}.negative())
	}
	if is {
		t.addAll(t.SubjectOf(now), Use{Submitted: Elements(now)})
	}
}

// Holds reports whether what a job's current attempt has counts.
func Holds(j *apiv1.Job) bool {
	return j.Status.State == apiv1.JobState_JOB_STATE_CONFIGURING || j.Status.State == apiv1.JobState_JOB_STATE_RUNNING
}

// Hold takes in what a job has: attempt is its current one, or nil.
func (t *Tally) Hold(j *apiv1.Job, attempt *apiv1.Attempt) {
	old, had := t.held[j.Id]
	has := attempt != nil && Holds(j)
	if !had && !has {
		return
	}
	now := hold{}
	if has {
		now = hold{t.SubjectOf(j), j.Spec.Resources.GetLicenses(), UseOf(attempt), nodeSetOf(attempt)}
	}
	stays := had && has && old.Subject == now.Subject && old.nodes.isSame(now.nodes)
	if stays && old.Use == now.Use {
		return
	}
	if !stays {
		t.moveOut(old)
		t.moveIn(now)
	}
	if had {
		t.hold(old, Use.negative)
		delete(t.held, j.Id)
	}
	if has {
		t.hold(now, func(u Use) Use { return u })
		t.held[j.Id] = now
	}
}

func (t *Tally) hold(h hold, signed func(Use) Use) {
	t.addAll(h.Subject, signed(h.Use))
	for _, l := range h.licenses {
		t.add(Key{License, l.Name, ""}, signed(Use{Units: uint64(l.Count)}))
	}
}

// Held returns what a job counts for now.
func (t *Tally) Held(job uint32) Use { return t.held[job].Use }

// Charged takes in that the recorded use changed of a user in an account, or of a quality of service; before or now is nil if there is none.
func (t *Tally) Charged(before, now *apiv1.Usage) {
	t.charged(before, Use.negative)
	t.charged(now, func(u Use) Use { return u })
}

func (t *Tally) charged(u *apiv1.Usage, signed func(Use) Use) {
	use := signed(Use{GPUSeconds: u.GetGpuS(), CPUSeconds: u.GetCpuS(), ChargedGPUSeconds: u.GetGpuS(), ChargedCPUSeconds: u.GetCpuS(), WallSeconds: u.GetWallS()})
	switch {
	case use == Use{}:
	case u.Qos != "":
		t.add(Key{Qos, u.Qos, ""}, use)
	default:
		t.addAll(Subject{Account: u.Account, User: u.User}, use)
	}
}

// SetParents takes in the tree of accounts. The sums of accounts are made anew from those of their members.
func (t *Tally) SetParents(parents map[string]string) {
	jobs := slices.Sorted(maps.Keys(t.held))
	for _, job := range jobs { // Repeats of nodes do not add up along the tree.
		t.moveOut(t.held[job])
	}
	var accounts []Key
	var members []sum
	for s := range t.sums.All() {
		switch s.Kind {
		case Account:
			accounts = append(accounts, s.Key)
		case Member:
			members = append(members, s)
		case Qos, QosUser, QosAccount, License:
		}
	}
	for _, key := range accounts {
		t.sums.Delete(sum{Key: key})
	}
	t.parents = parents
	for _, s := range members {
		for account := range t.Above(s.Name) {
			t.add(Key{Account, account, ""}, s.Use)
		}
	}
	for _, job := range jobs {
		t.moveIn(t.held[job])
	}
}

// Reset forgets everything but the tree of accounts, to count again under other qualities of service of partitions.
func (t *Tally) Reset(partitions map[string]string) {
	parents := t.parents
	*t = *New()
	t.parents, t.partitions = parents, partitions
}

// UseOf returns what an attempt has. While it is live, spare nodes count, and what is left until its time limit.
func UseOf(a *apiv1.Attempt) Use {
	u := Use{Jobs: 1}
	for _, g := range a.Placement.GetGroups() {
		n := uint64(len(g.Nodes))
		u = u.with(Use{Nodes: n, CPUs: n * shape.Count(g.CpuMask), GPUs: n * shape.Count(g.GpuMask), MemoryMB: n * g.MemoryMb})
	}
	if a.State != apiv1.AttemptState_ATTEMPT_STATE_PREPARING && a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
		return u
	}
	for _, l := range a.Kept {
		u = u.with(Use{Nodes: 1, CPUs: shape.Count(l.CpuMask), GPUs: shape.Count(l.GpuMask), MemoryMB: l.MemoryMb})
	}
	if a.TimeLimitS == 0 || a.TimeLimitS == ^uint32(0) {
		u.EndlessCPUs = 1
		if u.GPUs > 0 {
			u.EndlessGPUs = 1
		}
		return u
	}
	left := uint64(a.TimeLimitS)
	left -= min(left, Charged(a))
	u.GPUSeconds, u.CPUSeconds = u.GPUs*left, u.CPUs*left
	return u
}

// Charged returns for how many seconds an attempt has been charged.
func Charged(a *apiv1.Attempt) uint64 {
	if a.ChargedUntil == nil || a.StartTime == nil {
		return 0
	}
	return uint64(max(0, a.ChargedUntil.Seconds-a.StartTime.Seconds))
}

// Elements returns how many jobs a record stands for: the elements of an array, or 1.
func Elements(j *apiv1.Job) uint64 {
	if j.Status.ArrayIndexes == "" {
		return 1
	}
	set, _ := indexes.Read(j.Status.ArrayIndexes) // Apply wrote the list, or has checked it.
	return uint64(max(1, set.Count()))
}
