package sched

import (
	"cmp"
	"container/heap"
	"slices"
	"strconv"
	"strings"
)

// class is the jobs that ask for the same thing: if one does not fit, none behind it does. A pass spends most of its
// time waiting for memory, so the fields that it reads of every class come first, with copies of what it needs of jobs.
type class struct {
	// queue has the eligible jobs, by priority and submit order. front is the first, with its rank and id.
	queue     []*job
	front     *job
	frontRank uint64
	frontID   JobID
	tier      uint32
	limitS    uint32
	// headID and headRank are those of the job whose turn is next.
	headID   JobID
	headRank uint64
	// members counts all jobs of the class, eligible or not.
	members int
	// cursor is the first job that did not start in this pass. next is the job whose turn it is.
	cursor, next int
	// element counts the array elements of the next job that had their turn, placed those of them that start.
	element, placed uint32
	// ranked is set while the class is in orderState.ranked, blocked once one of its jobs did not fit in this pass.
	ranked, blocked    bool
	windowed, preempts bool
	// flexible is set if its jobs prefer features or accept a shorter time limit; see flexible.go.
	flexible bool
	// hasDraws is len(draws) > 0.
	hasDraws bool
	// verdictStale is set while the reasons in verdict are those of an earlier pass. They are reset at the class's
	// turn, so that sorting does not write their cache line. Invariant: verdictStale implies !verdict.known.
	verdictStale bool
	verdict      verdict

	// Caches, each with the generation for which it was made; see shapesOf, drawsOf and reservationsFor.
	shapes         []classShape
	shapeOf        int
	reservations   []*advanceReservation
	reservationsOf int
	// first is the memory of shapes while there is only one.
	first    [1]classShape
	quotas   []quotaDraw
	quotasOf int

	requirements *requirements
	key, kind    string
	rank         uint32
	draws        []Draw
	windows      []string
	partitions   []string
	// victimSearchRound is one more than the backfill round of the last fruitless search for victims; 0 if there was
	// none. victimSearchAt is when to search again within that round. lenderSearchRound is the same for suspension.
	victimSearchRound int
	victimSearchAt    Time
	lenderSearchRound int
	gapCheck          gapCheck
	// preferred caches preferredShapesOf for the generation preferredOf.
	preferred   []classShape
	preferredOf int
	// told is verdict.rest, and head the job at the cursor, as of the last call of Decisions.Changes.
	told Reason
	head *job
}

// nextJob returns the job whose turn it is.
func (c *class) nextJob() *job {
	if c.next == 0 {
		return c.front
	}
	return c.queue[c.next]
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
	// stem is the quotaReason.stem of rest.
	stem string
}

func (c *class) resetStaleVerdict() {
	if c.verdictStale {
		c.verdict, c.verdictStale = verdict{first: Reason{Code: Priority}, rest: Reason{Code: Priority}}, false
	}
}

// verdictForAll returns the verdict that gives every job of a class the same reason.
func verdictForAll(why Reason) verdict { return verdict{known: true, first: why, rest: why} }

// tells finds out whether two verdicts on those behind the first say the same; what is in use of a quota does not matter.
func (v *verdict) tells(o Reason) bool {
	return v.rest == o || v.stem != "" && v.rest.Code == o.Code && strings.HasPrefix(o.Sentence, v.stem)
}

// rank orders the jobs of a tier: the highest is first.
func (j *job) rank() uint64 {
	if j.Ahead {
		return 1<<32 | uint64(j.Priority)
	}
	return uint64(j.Priority)
}

func before(a, b *job) int {
	return cmp.Or(cmp.Compare(b.rank(), a.rank()), cmp.Compare(a.ID, b.ID))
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

// appendClassKey encodes everything that a placement of the job depends on besides its place in the order.
// classkey_test.go fails if a field of Job or Request is missing here.
func appendClassKey(b []byte, j *Job) []byte {
	b = strconv.AppendUint(b, uint64(j.TimeLimitS), 36)
	b = append(b, '|')
	b = strconv.AppendUint(b, uint64(j.TimeMinS), 36)
	b = append(b, '|')
	if l := j.Leeway; l != (Leeway{}) {
		b = strconv.AppendUint(b, uint64(l.LeastS), 36)
		b = strconv.AppendBool(strconv.AppendBool(strconv.AppendBool(b, l.Maintenance), l.OwnEnd), l.Others)
	}
	for _, s := range j.Partitions {
		b = strconv.AppendQuote(b, s)
	}
	b = appendRequest(b, &j.Request)
	for _, d := range j.Draws {
		b = append(b, '&')
		b = strconv.AppendUint(strconv.AppendQuote(strconv.AppendQuote(b, d.Quota), d.Partition), d.Units, 36)
	}
	b = strconv.AppendBool(strconv.AppendBool(b, j.Windowed), j.PreemptS > 0)
	b = strconv.AppendBool(b, j.Displaced)
	b = strconv.AppendQuote(strconv.AppendQuote(b, j.Kind), j.Barred)
	b = strconv.AppendUint(b, uint64(j.Rank), 36)
	for _, list := range [][]string{j.Windows, j.Preempts} {
		b = append(b, '|')
		for _, s := range list {
			b = strconv.AppendQuote(b, s)
		}
	}
	return b
}

// SetJob adds a waiting job or replaces what was known of it.
func (v *View) SetJob(n Job) {
	key := appendClassKey(v.scratch.classKey[:0], &n)
	v.scratch.classKey = key
	j := v.jobs[n.ID]
	switch {
	case j == nil:
		j = &job{}
		v.jobs[n.ID] = j
	case j.class.key == string(key) && j.waitsLike(&n):
		if j.Shown != n.Shown {
			j.Shown = n.Shown
			v.loose.add(j)
		}
		return
	default:
		v.unqueue(j)
	}
	v.dirty = true
	c := v.classes[string(key)]
	if c == nil {
		c = v.addClass(string(key), &n)
	}
	c.members++
	j.assign(&n, c.requirements)
	j.class = c
	v.enqueue(j)
	if until := n.Request.SwitchesUntil; n.Request.Switches > 0 && until != Never {
		heap.Push(&v.timed, timer{at: until, job: j})
	}
}

// addClass makes the class of a job, without members.
func (v *View) addClass(key string, n *Job) *class {
	c := &class{
		key: key, requirements: requirementsOf(n), limitS: n.TimeLimitS, partitions: n.Partitions, tier: v.tierOf(n.Partitions),
		draws: n.Draws, hasDraws: len(n.Draws) > 0, windows: n.Windows, windowed: n.Windowed, preempts: n.PreemptS > 0, kind: n.Kind, rank: n.Rank,
		flexible: n.isFlexible(), shapeOf: -1, quotasOf: -1, preferredOf: -1,
	}
	v.classes[key], c.shapes = c, c.first[:0]
	v.order.add(c)
	return c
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
	v.order.add(c)
	j.class = c
	v.enqueue(j)
	v.dirty = true
}

// enqueue puts a job where it waits.
func (v *View) enqueue(j *job) {
	v.loose.add(j)
	v.exclusiveUsers += boolInt(j.Request.ExclusiveUser != "")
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
	v.exclusiveUsers -= boolInt(j.Request.ExclusiveUser != "")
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
	for _, r := range v.backfill.reservations {
		v.dirty = v.dirty || r.start <= now && r.start > v.at
	}
	if v.preemption.nextExemptionEnd != 0 && v.preemption.nextExemptionEnd <= now {
		v.preemption.nextExemptionEnd, v.dirty, v.backfill.improved = 0, true, true
	}
	if v.idx.nextPoolChange() <= now {
		v.stale, v.dirty, v.backfill.improved = true, true, true
	}
	v.at = now
	for len(v.timed) > 0 && v.timed[0].at <= now {
		t := heap.Pop(&v.timed).(timer)
		v.dirty = v.dirty || t.counts()
		if t.job.wake == t.at && t.job.class != nil {
			t.job.wake = 0
			t.job.class.insert(t.job)
			v.loose.add(t.job)
			v.dirty = true
		}
	}
}

// NextWake returns the earliest time at which a job becomes eligible, a backfill reservation is due or a pool changes by
// itself; Never if there is none.
func (v *View) NextWake() Time {
	next := v.idx.nextPoolChange()
	if v.preemption.nextExemptionEnd != 0 {
		next = min(next, v.preemption.nextExemptionEnd)
	}
	for _, j := range v.keeping {
		if j.alarm != 0 {
			next = min(next, j.alarm)
		}
	}
	for _, r := range v.backfill.reservations { // Nothing need end just then.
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
