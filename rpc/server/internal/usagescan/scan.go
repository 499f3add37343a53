package usagescan

import (
	"cmp"
	"context"
	"slices"

	"github.com/muster-hpc/muster/checkpoint/usage"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/ops/archive/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Scan names the sources of a report and the jobs that belong in it.
type Scan struct {
	View *fsm.View
	// History has every job that has left View; nil if none has.
	History *store.Store
	Caller  *apiv1.Principal
	// Accounts, Users and Partitions select jobs by name; empty means all.
	Accounts, Users, Partitions []string
	// ByPartition and ByName are set for a report that is divided so.
	ByPartition, ByName bool
}

// NeedsPartitions reports whether the jobs' partitions matter.
func (s Scan) NeedsPartitions() bool { return s.ByPartition || len(s.Partitions) > 0 }

// IsRestricted reports whether jobs may be hidden from the caller.
func (s Scan) IsRestricted() bool { return !access.SeesAllJobs(s.View, s.Caller) }

// Fill adds each selected job to a report once.
func (s Scan) Fill(ctx context.Context, report *usage.Report) error {
	selection := selection{scan: s, verdicts: map[owner]bool{}}
	inState := map[uint32]bool{}
	for job := range s.View.ScanJobs(0) {
		if job.Status.Attempt == 0 {
			continue
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		inState[job.Id] = true
		if !selection.includes(owner{uid: job.Owner.Uid, user: job.Owner.User, account: job.Spec.Account, partition: job.Status.Partition}) {
			continue
		}
		attempts := slices.Collect(s.View.Attempts(job.Id))
		if err := report.Add(usage.JobOf(job, attempts, s.View.Ledger(job.Id), s.View.StateTime())); err != nil {
			return err
		}
	}
	if s.History == nil {
		return nil
	}
	var addErr error
	start, end := report.Range()
	scanHistory := s.History.ScanUsage
	if s.NeedsPartitions() || s.ByName {
		scanHistory = s.History.ScanUsageWithPartitions
	}
	scanErr := scanHistory(ctx, start, end, func(job usage.Job) bool {
		isNewerThanView := job.ID >= s.View.NextJobID()
		o := owner{uid: job.UID, user: job.User, account: job.Account, partition: job.Partition}
		if !isNewerThanView && !inState[job.ID] && selection.includes(o) {
			addErr = report.Add(job)
		}
		return addErr == nil
	})
	return cmp.Or(addErr, scanErr)
}

// owner is what decides whether a job is selected.
type owner struct {
	uid                      uint32
	user, account, partition string
}

// selection decides once for each owner, because millions of jobs have few of them.
type selection struct {
	scan     Scan
	verdicts map[owner]bool
}

func (s selection) includes(o owner) bool {
	verdict, isKnown := s.verdicts[o]
	if !isKnown {
		isNamed := isListed(s.scan.Accounts, o.account) && isListed(s.scan.Users, o.user) && isListed(s.scan.Partitions, o.partition)
		verdict = isNamed && access.MaySeeJobsOf(s.scan.View, s.scan.Caller, o.uid, o.account)
		s.verdicts[o] = verdict
	}
	return verdict
}

func isListed(names []string, name string) bool {
	return len(names) == 0 || slices.Contains(names, name)
}
