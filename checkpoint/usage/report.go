package usage

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/checkpoint"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxRows bounds a report's memory and its response, at about 5 MB.
const maxRows = 50_000

// ErrTooManyRows is returned for a report that would exceed its bound.
var ErrTooManyRows = fmt.Errorf("the report has more than %d rows: choose a shorter range, longer periods, or some accounts or users", maxRows)

// Layout says which time a report covers and how it is divided.
type Layout struct {
	// Start is inclusive and End exclusive.
	Start, End          time.Time
	Period              apiv1.UsagePeriod
	Zone                *time.Location
	ByAccount, ByUser   bool
	ByPartition, ByName bool
}

// Job is what a report needs to know of a job.
type Job struct {
	ID, UID       uint32
	Account, User string
	Spans         []checkpoint.Span
	gpuRuns       []gpuRun
	// Partition is where it ran last. It and Name are no part of the encoded form.
	Partition, Name string
}

// JobOf returns the usage of a job until its end, or until now.
func JobOf(job *apiv1.Job, attempts []*apiv1.Attempt, ledger []*apiv1.Checkpoint, now time.Time) Job {
	return Job{
		ID: job.GetId(), UID: job.GetOwner().GetUid(), Account: job.GetSpec().GetAccount(), User: job.GetOwner().GetUser(),
		Spans: checkpoint.Spans(job, attempts, ledger, now), gpuRuns: gpuRunsOf(attempts, now),
		Partition: job.GetStatus().GetPartition(), Name: job.GetSpec().GetName(),
	}
}

// Report adds up jobs. It belongs to one goroutine.
type Report struct {
	layout Layout
	// Period i lasts from edges[i] to edges[i+1].
	edges []int64
	rows  map[rowKey]*sums
	total sums
	// added counts the calls of Add, and so names the job that is being added.
	added uint64
}

type rowKey struct {
	period                         int
	partition, account, user, name string
}

// sums are device-milliseconds.
type sums struct {
	gpu, usefulGPU, lostGPU uint64
	cpu, usefulCPU          uint64
	jobs                    uint32
	measured                gpuSums
	// lastJob is Report.added of the last job that was counted in jobs.
	lastJob uint64
}

// NewReport returns an empty report, or says what is wrong with the layout.
func NewReport(layout Layout) (*Report, error) {
	if layout.Start.UnixMilli() >= layout.End.UnixMilli() {
		return nil, errors.New("the start of the report must be before its end, which by default is now")
	}
	edges, err := periodEdges(layout.Start, layout.End, layout.Period, layout.Zone)
	if err != nil {
		return nil, err
	}
	return &Report{layout: layout, edges: edges, rows: map[rowKey]*sums{}}, nil
}

// Range returns the time that the report covers.
func (r *Report) Range() (start, end time.Time) { return r.layout.Start, r.layout.End }

// Add adds a job, cut at the edges of the periods. The caller adds each job once. The error is ErrTooManyRows.
func (r *Report) Add(job Job) error {
	r.added++
	var key rowKey
	if r.layout.ByPartition {
		key.partition = job.Partition
	}
	if r.layout.ByAccount {
		key.account = job.Account
	}
	if r.layout.ByUser {
		key.user = job.User
	}
	if r.layout.ByName {
		key.name = job.Name
	}
	var row *sums // of key.period; most jobs need only one
	for _, span := range job.Spans {
		start, end := max(span.Start, r.edges[0]), min(span.End, r.edges[len(r.edges)-1])
		for start < end {
			if period := r.periodAt(start); row == nil || period != key.period {
				key.period = period
				row = r.rowFor(key)
			}
			if len(r.rows) > maxRows {
				return ErrTooManyRows
			}
			cut := min(end, r.edges[key.period+1])
			row.add(r.added, span, cut-start)
			r.total.add(r.added, span, cut-start)
			start = cut
		}
	}
	for _, run := range job.gpuRuns {
		r.addGPURun(key, run)
	}
	return nil
}

// addGPURun cuts a run at the edges of the periods.
func (r *Report) addGPURun(key rowKey, run gpuRun) {
	start, end := max(run.start, r.edges[0]), min(run.end, r.edges[len(r.edges)-1])
	for start < end {
		key.period = r.periodAt(start)
		cut := min(end, r.edges[key.period+1])
		r.rowFor(key).measured.add(run, start, cut)
		r.total.measured.add(run, start, cut)
		start = cut
	}
}

func (r *Report) periodAt(ms int64) int {
	firstEdgeAfter, _ := slices.BinarySearch(r.edges, ms+1)
	return firstEdgeAfter - 1
}

func (r *Report) rowFor(key rowKey) *sums {
	row := r.rows[key]
	if row == nil {
		row = &sums{}
		r.rows[key] = row
	}
	return row
}

// Rows returns the rows by period, partition, account, user and name.
func (r *Report) Rows() []*apiv1.UsageRow {
	keys := slices.SortedFunc(maps.Keys(r.rows), func(a, b rowKey) int {
		return cmp.Or(cmp.Compare(a.period, b.period), cmp.Compare(a.partition, b.partition),
			cmp.Compare(a.account, b.account), cmp.Compare(a.user, b.user), cmp.Compare(a.name, b.name))
	})
	rows := make([]*apiv1.UsageRow, len(keys))
	for i, key := range keys {
		rows[i] = r.rows[key].toRow(r.edges[key.period], r.edges[key.period+1])
		rows[i].Partition, rows[i].Account, rows[i].User, rows[i].Name = key.partition, key.account, key.user, key.name
	}
	return rows
}

// Total returns the sum over the whole report.
func (r *Report) Total() *apiv1.UsageRow { return r.total.toRow(r.edges[0], r.edges[len(r.edges)-1]) }

// add counts some milliseconds of a job's span.
func (s *sums) add(job uint64, span checkpoint.Span, ms int64) {
	if s.lastJob != job {
		s.lastJob = job
		s.jobs++
	}
	spent := uint64(ms) * span.Devices
	if !span.OnGPUs {
		s.cpu += spent
		if span.Kind == checkpoint.SpanUseful {
			s.usefulCPU += spent
		}
		return
	}
	s.gpu += spent
	switch span.Kind {
	case checkpoint.SpanUseful:
		s.usefulGPU += spent
	case checkpoint.SpanLost:
		s.lostGPU += spent
	}
}

func (s *sums) toRow(start, end int64) *apiv1.UsageRow {
	hours := func(ms uint64) float64 { return float64(ms) / float64(time.Hour.Milliseconds()) }
	row := &apiv1.UsageRow{
		StartTime: timestamppb.New(time.UnixMilli(start)), EndTime: timestamppb.New(time.UnixMilli(end)), Jobs: s.jobs,
		GpuHours: hours(s.gpu), UsefulGpuHours: hours(s.usefulGPU), LostGpuHours: hours(s.lostGPU), CpuHours: hours(s.cpu),
	}
	s.measured.fillRow(row)
	if allocated := s.gpu + s.cpu; allocated > 0 {
		row.Goodput = float64(s.usefulGPU+s.usefulCPU) / float64(allocated)
	}
	return row
}
