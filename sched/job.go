package sched

// job is a pending job and where it waits. There may be a million, so it has only the fields of Job in which the jobs
// of a class differ. job_test.go fails if a field of Job is missing here.
type job struct {
	*requirements
	class *class

	ID                          JobID
	Attempt, Priority, Elements uint32
	Held                        uint8
	Cleaning, Ahead             bool
	// loose is set while the job is in View.loose.
	loose bool
	// preemptingAttempt is the last attempt of a restarting job for which victims were seen to have notice.
	preemptingAttempt uint32
	BeginAt, RetryAt  Time
	PreemptS          uint64
	Keep              *Keep
	Shown             Reason

	// wake is when the job becomes eligible: 0 if it is, Never if that takes a change of the job or if it is restarting.
	wake Time
	// deferred is a back-off that the caller set; see View.Defer.
	deferred Time
	// alarm is when a restarting job is to be looked at again although nothing changes. why is its reason.
	alarm Time
	why   Reason
}

// requirements are the fields of Job that are part of the class key. The jobs of a class share one immutable copy.
type requirements struct {
	Partitions []string
	Barred     string
	TimeLimitS uint32
	TimeMinS   uint32
	Leeway     Leeway
	Windowed   bool
	Displaced  bool
	Request    Request
	Draws      []Draw
	Windows    []string
	Preempts   []string
	Kind       string
	Rank       uint32
}

func requirementsOf(n *Job) *requirements {
	return &requirements{
		Partitions: n.Partitions, Barred: n.Barred, TimeLimitS: n.TimeLimitS, Windowed: n.Windowed, Request: n.Request,
		Draws: n.Draws, Windows: n.Windows, Preempts: n.Preempts, Kind: n.Kind, TimeMinS: n.TimeMinS, Displaced: n.Displaced,
		Leeway: n.Leeway, Rank: n.Rank,
	}
}

// newJob returns a job that is in no class and no view.
func newJob(n *Job) *job {
	j := &job{}
	j.assign(n, requirementsOf(n))
	return j
}

// assign replaces what the caller said of the job. shared must equal requirementsOf(n).
func (j *job) assign(n *Job, shared *requirements) {
	j.requirements = shared
	j.ID, j.Attempt, j.Priority, j.Elements = n.ID, n.Attempt, n.Priority, n.Elements
	j.Held, j.Cleaning, j.Ahead = n.Held, n.Cleaning, n.Ahead
	j.BeginAt, j.RetryAt, j.PreemptS = n.BeginAt, n.RetryAt, n.PreemptS
	j.Keep, j.Shown = n.Keep, n.Shown
}

// withRequest returns a copy of the job with another request, which the caller may change. A plain copy would share
// its request with the whole class.
func (j *job) withRequest(r Request) *job {
	other, own := *j, *j.requirements
	own.Request = r
	other.requirements = &own
	return &other
}

// export returns the job as the caller described it.
func (j *job) export() Job {
	return Job{
		ID: j.ID, Attempt: j.Attempt, Priority: j.Priority, Elements: j.Elements,
		Held: j.Held, Cleaning: j.Cleaning, Ahead: j.Ahead,
		BeginAt: j.BeginAt, RetryAt: j.RetryAt, PreemptS: j.PreemptS,
		Keep: j.Keep, Shown: j.Shown,
		Partitions: j.Partitions, Barred: j.Barred, TimeLimitS: j.TimeLimitS, Windowed: j.Windowed, Request: j.Request,
		Draws: j.Draws, Windows: j.Windows, Preempts: j.Preempts, Kind: j.Kind, TimeMinS: j.TimeMinS, Displaced: j.Displaced,
		Leeway: j.Leeway, Rank: j.Rank,
	}
}

// waitsLike reports whether a job of the same class has the same place and rights. Shown does not count.
func (j *job) waitsLike(n *Job) bool {
	samePlace := j.Priority == n.Priority && j.Ahead == n.Ahead && j.Elements == n.Elements
	sameEligibility := j.Held == n.Held && j.Cleaning == n.Cleaning && j.BeginAt == n.BeginAt && j.RetryAt == n.RetryAt
	return samePlace && sameEligibility && j.Attempt == n.Attempt && j.PreemptS == n.PreemptS && sameKeep(j.Keep, n.Keep)
}

// Draws returns the quotas that a pending job counts against; nil if the job is unknown. The list must not be changed.
func (v *View) Draws(id JobID) []Draw {
	if j := v.jobs[id]; j != nil {
		return j.Draws
	}
	return nil
}
