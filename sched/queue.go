package sched

import (
	"cmp"
	"container/heap"
	"slices"
	"strconv"
)

// job is a waiting job and where it waits.
type job struct {
	Job
	class *class
	// wake is when it may be considered; 0 if it may now, Never if only a change of it can tell, or if it keeps nodes.
	wake Time
	// alarm is when a job that keeps nodes is to be looked at again though nothing changes, and why is its reason; see again.
	alarm Time
	why   Reason
	// way is the last attempt of it for which claims were seen to make way while it kept nodes.
	way uint32
	// deferred is a back-off that the caller set; see View.Defer.
	deferred Time
	// loose: the reason to show is to be looked at; it is in View.loose then.
	loose bool
}

// class is the jobs that ask for the same thing: where one does not fit, none behind it does. What each pass reads of each class comes first, and has copies of
// what it would read of the jobs: most of a pass is waiting for memory.
type class struct {
	// queue has those that may be considered, by priority and submit order; front is the first, with its rank and id.
	queue     []*job
	front     *job
	frontRank uint64
	frontID   JobID
	tier      uint32
	limitS    uint32
	// headID and headRank are those of the job at the cursor.
	headID   JobID
	headRank uint64
	// members counts all jobs of the class, also those that may not be considered.
	members int
	// next is the job whose turn it is in a pass: behind the cursor if that one is blocked.
	cursor, next int
	// element counts the elements of the next job that had their turn, placed those of them that start.
	element, placed uint32
	// ranked: it is in View.ranked.
	ranked, blocked    bool
	windowed, preempts bool
	verdict            verdict
	shapes             []classShape
	shapeOf            int // generation of the index for which shapes were made
	drawn              []drawn
	quotaNames         int       // View.quotaNames for which drawn was made
	berths             []*window // see View.berthsOf
	berthsAt           int
	// first is the memory of shapes while there is one.
	first [1]classShape

	key, kind  string
	draws      []Draw
	windows    []string
	partitions []string
	// spared is one more than the round in which no claims were found that could make way for it, spareAt when to look again in that round.
	spared  int
	spareAt Time
	// unlent is one more than the round in which no claims were found whose CPUs would do.
	unlent int
	// outlasts: it does not fit beside the barred slots, as the index was in that generation; see pass.outlasts.
	outlasts bool
	barred   bitset
	barredAt int
	// told is the verdict on those behind the first, and head the first, when changes were asked for last.
	told Reason
	head *job
}

// turnTo gives the turn to the first element of a job in the queue.
func (c *class) turnTo(next int) { c.next, c.element, c.placed = next, 0, 0 }

// noteFront follows on every change of the queue.
func (c *class) noteFront() {
	if len(c.queue) > 0 {
		c.front, c.frontRank, c.frontID = c.queue[0], c.queue[0].rank(), c.queue[0].ID
	}
}

// verdict is what a pass found out about a class.
type verdict struct {
	// known: the class had its turn in this pass.
	known bool
	// quota: it waits for one.
	quota bool
	// first is for the job at the cursor, rest for those behind it.
	first, rest Reason
}

// tells finds out whether two verdicts on those behind the first say the same; what is in use of a quota does not matter.
func (v *verdict) tells(o Reason) bool { return v.rest == o || v.quota && sameStem(v.rest, o) }

// rank orders the jobs of a tier: the highest is first.
func (j *Job) rank() uint64 {
	if j.Ahead {
		return 1<<32 | uint64(j.Priority)
	}
	return uint64(j.Priority)
}

func before(a, b *job) int {
	return cmp.Or(cmp.Compare(b.rank(), a.rank()), cmp.Compare(a.ID, b.ID))
}

// headBefore orders classes by the job at their cursors.
func headBefore(a, b *class) bool {
	return a.position().compare(b.position()) < 0
}

func (c *class) insert(j *job) {
	defer c.noteFront()
	if n := len(c.queue); n == 0 || before(c.queue[n-1], j) < 0 {
		c.queue = append(c.queue, j)
		return
	}
	i, _ := slices.BinarySearchFunc(c.queue, j, before)
	c.queue = slices.Insert(c.queue, i, j)
}

func (c *class) remove(j *job) {
	defer c.noteFront()
	i, found := slices.BinarySearchFunc(c.queue, j, before)
	if !found {
		return
	}
	if i == 0 {
		c.queue[0] = nil
		c.queue = c.queue[1:]
		return
	}
	c.queue = slices.Delete(c.queue, i, i+1)
}

// classKey writes everything that a placement of the job depends on besides its place in the order.
func classKey(j *Job) string {
	b := strconv.AppendUint(make([]byte, 0, 128), uint64(j.TimeLimitS), 36)
	b = append(b, '|')
	for _, s := range j.Partitions {
		b = strconv.AppendQuote(b, s)
	}
	b = appendRequest(b, &j.Request)
	for _, d := range j.Draws {
		b = append(b, '&')
		b = strconv.AppendUint(strconv.AppendQuote(strconv.AppendQuote(b, d.Quota), d.Partition), d.Units, 36)
	}
	b = strconv.AppendBool(strconv.AppendBool(b, j.Windowed), j.PreemptS > 0)
	b = strconv.AppendQuote(strconv.AppendQuote(b, j.Kind), j.Barred)
	for _, list := range [][]string{j.Windows, j.Preempts} {
		b = append(b, '|')
		for _, s := range list {
			b = strconv.AppendQuote(b, s)
		}
	}
	return string(b)
}

func appendRequest(b []byte, r *Request) []byte {
	b = append(b, '(')
	for _, n := range []uint64{
		uint64(r.NodesMin), uint64(r.NodesMax), uint64(r.Tasks), uint64(r.TasksPerNode), uint64(r.CPUsPerTask),
		r.MemoryPerNodeMB, r.MemoryPerCPUMB, r.MemoryPerGPUMB, uint64(r.GPUsPerNode), uint64(r.GPUsTotal), uint64(r.GPUsPerTask),
		uint64(r.TasksPerGPU), uint64(r.CPUsPerGPU), uint64(r.Spares), uint64(r.SparePercent),
		uint64(r.Switches), uint64(r.SwitchesUntil), uint64(r.Segment),
	} {
		b = strconv.AppendUint(b, n, 36)
		b = append(b, ' ')
	}
	b = strconv.AppendBool(b, r.MemoryAll)
	b = strconv.AppendBool(b, r.Whole)
	b = strconv.AppendBool(b, r.Overcommit)
	b = strconv.AppendBool(b, r.OneThreadPerCore)
	b = strconv.AppendBool(b, r.Contiguous)
	b = strconv.AppendBool(b, r.MixedProfiles)
	b = strconv.AppendQuote(b, r.GPUType)
	b = strconv.AppendQuote(b, r.Constraint)
	for _, list := range [][]string{r.Include, r.Exclude} {
		b = append(b, '|')
		for _, s := range list {
			b = strconv.AppendQuote(b, s)
		}
	}
	for _, g := range r.Gres {
		b = append(b, '|')
		b = strconv.AppendQuote(strconv.AppendQuote(b, g.Name), g.Type)
		b = strconv.AppendUint(b, uint64(g.Count), 36)
	}
	for i := range r.Components {
		b = appendRequest(b, &r.Components[i])
	}
	return append(b, ')')
}

// SetJob adds a waiting job or replaces what was known of it.
func (v *View) SetJob(n Job) {
	j := v.jobs[n.ID]
	if j == nil {
		j = &job{}
		v.jobs[n.ID] = j
	} else {
		shown := n.Shown
		n.Shown = j.Shown
		if sameJob(&j.Job, &n) {
			if j.Shown != shown {
				j.Shown = shown
				v.loosen(j)
			}
			return
		}
		n.Shown = shown
		v.unqueue(j)
	}
	j.Job = n
	v.dirty = true
	key := classKey(&n)
	c := v.classes[key]
	if c == nil {
		c = &class{key: key, limitS: n.TimeLimitS, partitions: n.Partitions, tier: v.tierOf(n.Partitions), shapeOf: -1, draws: n.Draws, quotaNames: -1,
			windows: n.Windows, windowed: n.Windowed, preempts: n.PreemptS > 0, kind: n.Kind}
		v.classes[key], c.shapes = c, c.first[:0]
		v.rank(c)
	}
	c.members++
	j.class = c
	v.enqueue(j)
	if until := n.Request.SwitchesUntil; n.Request.Switches > 0 && until != Never {
		heap.Push(&v.timed, timer{at: until, job: j})
	}
}

// rank has a class take part in the order.
func (v *View) rank(c *class) {
	if !c.ranked {
		c.ranked = true
		v.ranked = append(v.ranked, c)
	}
}

func sameJob(a, b *Job) bool {
	return a.Attempt == b.Attempt && a.Priority == b.Priority && a.Held == b.Held && a.Cleaning == b.Cleaning && a.Ahead == b.Ahead &&
		a.Elements == b.Elements && a.PreemptS == b.PreemptS &&
		a.BeginAt == b.BeginAt && a.RetryAt == b.RetryAt && a.Shown == b.Shown && a.TimeLimitS == b.TimeLimitS && sameKeep(a.Keep, b.Keep) &&
		classKey(a) == classKey(b)
}

// RemoveJob forgets a job: it was placed, or it ended.
func (v *View) RemoveJob(id JobID) {
	if j := v.jobs[id]; j != nil {
		v.unqueue(j)
		delete(v.jobs, id)
		v.dirty = true
	}
}

// Defer keeps a job from being considered until then; an earlier time is replaced. A decision about it was refused, say.
func (v *View) Defer(id JobID, until Time) {
	j := v.jobs[id]
	if j == nil {
		return
	}
	c := j.class
	v.unqueue(j)
	j.deferred = until
	c.members++
	v.classes[c.key] = c
	v.rank(c)
	j.class = c
	v.enqueue(j)
	v.dirty = true
}

// enqueue puts a job where it waits.
func (v *View) enqueue(j *job) {
	v.loosen(j)
	switch {
	case j.Keep != nil:
		j.wake, j.alarm, v.keeping[j.ID] = Never, 0, j
	case j.Held != 0, j.Cleaning:
		j.wake = Never
	default:
		j.wake = max(j.BeginAt, j.RetryAt, j.deferred)
	}
	switch j.wake {
	case 0:
		j.class.insert(j)
	case Never:
	default:
		heap.Push(&v.timed, timer{at: j.wake, job: j})
	}
}

// unqueue takes it away from there. A timer is left behind; it is recognised as old when it comes up.
func (v *View) unqueue(j *job) {
	c := j.class
	if j.wake == 0 {
		c.remove(j)
	}
	delete(v.keeping, j.ID)
	j.wake = Never
	if c.members--; c.members == 0 {
		delete(v.classes, c.key)
	}
	j.class = nil
}

// wakeUp queues the jobs whose time has come.
func (v *View) wakeUp(now Time) {
	for _, j := range v.keeping {
		v.dirty = v.dirty || j.alarm != 0 && j.alarm <= now
	}
	for _, r := range v.promises {
		v.dirty = v.dirty || r.start <= now && r.start > v.at
	}
	if v.exempt != 0 && v.exempt <= now {
		v.exempt, v.dirty, v.better = 0, true, true
	}
	v.at = now
	for len(v.timed) > 0 && v.timed[0].at <= now {
		t := heap.Pop(&v.timed).(timer)
		v.dirty = v.dirty || t.counts()
		if t.job.wake == t.at && t.job.class != nil {
			t.job.wake = 0
			t.job.class.insert(t.job)
			v.loosen(t.job)
			v.dirty = true
		}
	}
}

// NextWake returns the earliest time at which a job that waits for its time may be considered, or one begins as promised; Never if there is none.
func (v *View) NextWake() Time {
	next := Never
	if v.exempt != 0 {
		next = v.exempt
	}
	for _, j := range v.keeping {
		if j.alarm != 0 {
			next = min(next, j.alarm)
		}
	}
	for _, r := range v.promises { // Nothing need end just then.
		if r.start > v.at {
			next = min(next, r.start)
		} else {
			next = min(next, v.at+soon)
		}
	}
	for len(v.timed) > 0 {
		if t := v.timed[0]; t.counts() {
			return min(next, t.at)
		}
		heap.Pop(&v.timed)
	}
	return next
}

type timer struct {
	at  Time
	job *job
}

// counts tells whether something changes for the job then: it may be considered, or takes nodes at more switches.
func (t *timer) counts() bool {
	return t.job.class != nil && (t.job.wake == t.at || t.job.Request.Switches > 0 && t.job.Request.SwitchesUntil == t.at)
}

// timedQueue is a heap of timers by (time, job).
type timedQueue []timer

func (q timedQueue) Len() int { return len(q) }
func (q timedQueue) Less(i, k int) bool {
	return cmp.Or(cmp.Compare(q[i].at, q[k].at), cmp.Compare(q[i].job.ID, q[k].job.ID)) < 0
}
func (q timedQueue) Swap(i, k int) { q[i], q[k] = q[k], q[i] }
func (q *timedQueue) Push(x any)   { *q = append(*q, x.(timer)) }
func (q *timedQueue) Pop() any {
	old := *q
	t := old[len(old)-1]
	old[len(old)-1] = timer{}
	*q = old[:len(old)-1]
	return t
}

// classQueue is a heap of classes by the order of their next jobs.
type classQueue []*class

func (q classQueue) Len() int           { return len(q) }
func (q classQueue) Less(i, k int) bool { return headBefore(q[i], q[k]) }
func (q classQueue) Swap(i, k int)      { q[i], q[k] = q[k], q[i] }
func (q *classQueue) Push(x any)        { *q = append(*q, x.(*class)) }
func (q *classQueue) Pop() any {
	old := *q
	c := old[len(old)-1]
	old[len(old)-1] = nil
	*q = old[:len(old)-1]
	return c
}
