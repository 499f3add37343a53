package scontrol

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// jobUpdate is the line of "update JobId=", read completely before any key takes effect.
type jobUpdate struct {
	jobs selection
	// changes and edit are the same for every job.
	changes []*apiv1.UpdateJobRequest
	edit    *apiv1.JobEdit
	// derived are the changes that depend on what a job has now.
	derived []derivedChange
	// resources are the keys of resourceSetters.
	resources []assignment
}

// derivedChange makes the request for one record of a job.
type derivedChange func(*record.Row) (*apiv1.UpdateJobRequest, error)

// updateJob changes the jobs that JobId names, or else JobName and UserID.
func (c *call) updateJob(ctx context.Context, list []assignment) error {
	update, err := c.parseJobUpdate(list)
	if err != nil {
		return err
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	chosen, err := c.resolve(ctx, cluster, &update.jobs)
	if err != nil {
		return err
	}
	if err := checkComponentKeys(ctx, cluster, chosen, list); err != nil {
		return err
	}
	c.gaveTotalCPUs = slices.ContainsFunc(update.resources, func(a assignment) bool { return a.key == "numcpus" })
	for _, change := range update.changes {
		if err := c.send(ctx, cluster, chosen, change); err != nil {
			return err
		}
	}
	if len(update.resources) > 0 {
		update.derived = append(update.derived, func(r *record.Row) (*apiv1.UpdateJobRequest, error) {
			return changeResources(r.Job, chosen.Components[r.Job.GetId()], update.resources)
		})
	}
	for _, derive := range update.derived {
		if err := c.sendDerived(ctx, cluster, chosen, derive); err != nil {
			return err
		}
	}
	if len(update.edit.Fields) == 0 {
		return nil
	}
	// Last, so that TimeMin is checked against a TimeLimit of the same line.
	return c.send(ctx, cluster, chosen, &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Edit{Edit: update.edit}})
}

// checkComponentKeys refuses a key that a named component has its own value of, because it would change the whole job instead.
func checkComponentKeys(ctx context.Context, cluster session.Cluster, chosen *fetch.Named, list []assignment) error {
	for _, id := range slices.Sorted(maps.Keys(chosen.Components)) {
		answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
		if err != nil {
			return errors.New(fetch.Error("slurm_load_jobs", err))
		}
		for offset, own := range answer.GetJob().GetSpec().GetResources().GetComponents() {
			isOwn := func(a assignment) bool {
				key := spellJobKey(a.key)
				return (key == "timelimit" || key == "endtime") && own.ComponentTimeLimitS != 0 || isJobNameKey(key) && own.ComponentName != "" ||
					key == "partition" && own.ComponentPartition != ""
			}
			if i := slices.IndexFunc(list, isOwn); i >= 0 && slices.Contains(chosen.Components[id], uint32(offset)) {
				return fmt.Errorf("component %d+%d has its own %s, which cannot be changed; JobId=%[1]d changes that of the whole job", id, offset, list[i].key)
			}
		}
	}
	return nil
}

func (c *call) parseJobUpdate(list []assignment) (*jobUpdate, error) {
	update := &jobUpdate{edit: &apiv1.JobEdit{Values: &apiv1.JobSpec{}}}
	byID := slices.ContainsFunc(list, func(a assignment) bool { return spellJobKey(a.key) == "jobid" })
	for _, a := range list {
		a.key = spellJobKey(a.key)
		var err error
		switch {
		case a.key == "jobid":
			if update.jobs.addIDs(a.text) != nil || update.jobs.ids.Count == 0 {
				err = fmt.Errorf("Invalid job id specified for job %s", a.text)
			}
		case isJobNameKey(a.key) && !byID && len(update.jobs.names) == 0:
			update.jobs.names = []string{a.text}
		case a.key == "userid" && byID:
			err = errors.New("UserID selects jobs together with JobName; leave it out with JobId")
		case a.key == "userid":
			update.jobs.uids, err = c.s.UserIDs(a.text)
		default:
			err = c.addJobKey(update, a)
		}
		if err != nil {
			return nil, err
		}
	}
	if len(update.changes)+len(update.derived)+len(update.resources)+len(update.edit.Fields) == 0 {
		return nil, errors.New("No changes specified")
	}
	return update, nil
}

func isJobNameKey(key string) bool { return key == "jobname" || key == "name" }

// addJobKey reads a key that changes something.
func (c *call) addJobKey(update *jobUpdate, a assignment) error {
	now := c.s.Now()
	edit, isEdit := editKeys[a.key]
	switch {
	case a.key == "timelimit" && isRelativeLimit(a):
		amount, err := parseLimitAmount(a)
		update.derived = append(update.derived, func(r *record.Row) (*apiv1.UpdateJobRequest, error) {
			status := r.Job.GetStatus()
			limit, err := adjustLimit(cmp.Or(status.GetCap().GetWholeLimitS(), status.GetTimeLimitS()), amount, fmt.Sprintf("job %d", r.Job.GetId()))
			return timeLimitRequest(limit), err
		})
		return err
	case a.sign != 0:
		return fmt.Errorf("%s%c= is not supported; give the whole value", a.key, a.sign)
	case isEdit:
		if a.key == "workdir" && a.text != "" {
			a.text = submit.Absolute(c.s.Dir, a.text)
		}
		if err := edit.addTo(update.edit, a.text); err != nil {
			return fmt.Errorf("Invalid %s value: %s", a.key, a.text)
		}
	case resourceSetters[a.key] != nil:
		if err := resourceSetters[a.key](&apiv1.ResourceRequest{}, a.text); err != nil {
			return fmt.Errorf("Invalid %s value: %s", a.key, a.text)
		}
		update.resources = append(update.resources, a)
	case a.key == "endtime":
		end, err := value.Moment(a.text, now, true)
		if err != nil || !end.After(now) {
			return fmt.Errorf("Invalid EndTime value: %s; give a time in the future", a.text)
		}
		update.derived = append(update.derived, func(r *record.Row) (*apiv1.UpdateJobRequest, error) { return moveEnd(r, end) })
	case a.key == "resetaccruetime":
		update.derived = append(update.derived, resetAccrueTime)
	default:
		change, err := jobChange(a, now)
		update.changes = append(update.changes, change)
		return err
	}
	return nil
}

// sendDerived reads each chosen record, and sends the change that follows from it.
func (c *call) sendDerived(ctx context.Context, cluster session.Cluster, chosen *fetch.Named, derive derivedChange) error {
	sendFor := func(job *apiv1.Job, now time.Time, target *fetch.Named) error {
		change, err := derive(&record.Row{Job: job, View: &record.View{Now: now}})
		if err != nil {
			return err
		}
		if err := c.send(ctx, cluster, target, change); err != nil || change.GetResize() == nil {
			return err
		}
		return c.writeResizeScripts(ctx, cluster, job)
	}
	for _, id := range chosen.IDs {
		answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
		if err != nil {
			return c.explain(err)
		}
		if err := sendFor(answer.GetJob(), fetch.StateTime(answer.GetInfo()), &fetch.Named{IDs: []uint32{id}}); err != nil {
			return err
		}
	}
	for _, elements := range chosen.Elements {
		named := &fetch.Named{Elements: []*apiv1.ArrayElements{elements}}
		listing, err := fetch.Jobs(ctx, cluster, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Elements: named.Elements, Active: true}, Brief: true})
		if err != nil {
			return c.explain(err)
		}
		if len(listing.Jobs) == 0 {
			return fmt.Errorf("Invalid job id specified for job %d_%s", elements.GetJobId(), elements.GetIndexes())
		}
		for _, job := range listing.Jobs {
			if err := sendFor(job, listing.Now, nameRecords(named, job)); err != nil {
				return err
			}
		}
	}
	return nil
}

// changeResources applies keys to what a job requests; for a heterogeneous job to the named components, or else to the first.
func changeResources(job *apiv1.Job, offsets []uint32, keys []assignment) (*apiv1.UpdateJobRequest, error) {
	if job.GetStatus().GetState() == apiv1.JobState_JOB_STATE_RUNNING && slices.ContainsFunc(keys, setsSize) {
		return resizeRequest(job, keys)
	}
	whole := cmp.Or(proto.CloneOf(job.GetSpec().GetResources()), &apiv1.ResourceRequest{})
	if len(offsets) == 0 {
		offsets = []uint32{0}
	}
	// NumCPUs is divided among the tasks, so it comes after the keys that count them.
	isTotal := func(a assignment) int { return bit(a.key == "numcpus") }
	keys = slices.SortedStableFunc(slices.Values(keys), func(a, b assignment) int { return isTotal(a) - isTotal(b) })
	for _, a := range keys {
		for _, offset := range offsets {
			target := whole
			if int(offset) < len(whole.Components) && a.key != "licenses" {
				target = whole.Components[offset]
			}
			if err := resourceSetters[a.key](target, a.text); err != nil {
				return nil, fmt.Errorf("Invalid %s value: %s: %w", a.key, a.text, err)
			}
		}
	}
	return &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Resources{Resources: whole}}, nil
}

// moveEnd gives a running job the time limit with which it ends at a given time.
func moveEnd(r *record.Row, end time.Time) (*apiv1.UpdateJobRequest, error) {
	if r.Job.GetStatus().GetState() != apiv1.JobState_JOB_STATE_RUNNING {
		return nil, fmt.Errorf("job %d is not running, so it has no EndTime; set TimeLimit or Deadline", r.Job.GetId())
	}
	seconds := int64((end.Sub(r.Start()) - r.Suspended()).Round(time.Second) / time.Second)
	return timeLimitRequest(uint32(min(max(1, seconds), value.Unlimited-1))), nil
}

// resetAccrueTime sets the begin time again, which makes a job's age count from now, or from that time if it is later.
func resetAccrueTime(r *record.Row) (*apiv1.UpdateJobRequest, error) {
	begin := cmp.Or(r.Job.GetSpec().GetBeginTime(), timestamppb.New(r.View.Now))
	return &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_BeginTime{BeginTime: begin}}, nil
}

func timeLimitRequest(seconds uint32) *apiv1.UpdateJobRequest {
	return &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_TimeLimitS{TimeLimitS: seconds}}
}

// isRelativeLimit recognises "TimeLimit+=10" and "TimeLimit=+10". The value -1 means unlimited.
func isRelativeLimit(a assignment) bool {
	return a.sign != 0 || strings.HasPrefix(a.text, "+") || (strings.HasPrefix(a.text, "-") && a.text != "-1")
}

// parseLimitAmount returns the seconds that a relative limit adds.
func parseLimitAmount(a assignment) (int64, error) {
	sign, text := a.sign, a.text
	if sign == 0 {
		sign, text = text[0], text[1:]
	}
	amount, err := value.TimeLimit(text)
	if err != nil || amount == value.Unlimited {
		return 0, fmt.Errorf("Invalid TimeLimit value: %s", a.text)
	}
	if sign == '-' {
		return -int64(amount), nil
	}
	return int64(amount), nil
}

// adjustLimit adds an amount to the limit of a subject such as "job 7".
func adjustLimit(limit uint32, amount int64, subject string) (uint32, error) {
	switch {
	case limit == value.Unlimited || limit == 0:
		return 0, fmt.Errorf("%s has no time limit that could be changed by an amount; give the new limit", subject)
	case int64(limit)+amount <= 0:
		return 0, fmt.Errorf("%s has a time limit of %s; it cannot be lowered by %s", subject, value.Padded(int64(limit)), value.Padded(-amount))
	}
	return uint32(min(int64(limit)+amount, value.Unlimited-1)), nil
}
