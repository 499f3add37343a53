package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/tools/dev"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/archive/export"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	historyController = "c1"
	// historyBaseline is the size that sacct -j is compared with.
	historyBaseline = 1000
	// The made-up history has 50,000 jobs a day of 32 users, unless it would then reach back further than maxHistorySpan.
	historyJobSpacing = 24 * time.Hour / 50_000
	maxHistorySpan    = 365 * 24 * time.Hour
	historyUsers      = 32
	historyFirstUID   = 60_000
	// historyLookups is how many random jobs one run of sacct -j asks for.
	historyLookups = 50
	// historyBurst is how many jobs end at once to measure the rate of archiving.
	historyBurst = 20_000
)

func historyCluster(Options) dev.Options { return dev.Options{Controllers: 1, Nodes: 1, GPUs: -1} }

// historyRun is the benchmark "history". It fills the store as a restore does, because 5,000,000 jobs through Raft would take long.
type historyRun struct {
	*run
	// template is the record of a job that really ran.
	template *logv1.ArchivedJob
	stored   int
	lastEnd  time.Time
}

// historyFigures are measured at one size of the store.
type historyFigures struct{ lookupMs, restartMs, memoryMB []float64 }

func history(ctx context.Context, r *run) (err error) {
	if r.Archived < 10*historyBaseline {
		return fmt.Errorf("--archived is %d; it must be at least %d", r.Archived, 10*historyBaseline)
	}
	h := &historyRun{run: r, lastEnd: time.Now()}
	if err := h.prepare(ctx); err != nil {
		return err
	}
	var sizes [3]historyFigures
	for i, jobs := range []int{historyBaseline, r.Archived / 10, r.Archived} {
		if err := h.growTo(ctx, jobs); err != nil {
			return err
		}
		if sizes[i], err = h.measure(ctx); err != nil {
			return err
		}
	}
	few, tenth, all := sizes[0], sizes[1], sizes[2]
	h.compare("sacct_job", "ms", few.lookupMs, all.lookupMs, 2)
	h.compare("restart", "ms", tenth.restartMs, all.restartMs, 1.2)
	h.compare("memory", "MB", tenth.memoryMB, all.memoryMB, 1.2)
	if err := h.measureUsersDay(ctx); err != nil {
		return err
	}
	if err := h.measureUsage(ctx); err != nil {
		return err
	}
	return h.measureArchiving(ctx)
}

func (h *historyRun) compare(name, unit string, baseline, full []float64, target float64) {
	h.tell(name+"_baseline", unit, baseline...)
	h.tell(name, unit, full...)
	h.add(name+"_ratio", "x", target, false, []float64{median(full) / median(baseline)})
}

func (h *historyRun) dataDir() string { return filepath.Join(h.dir, historyController) }

// whileStopped changes the controller's files.
func (h *historyRun) whileStopped(ctx context.Context, change func() error) error {
	if _, err := h.cluster.Stop(ctx, historyController); err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	_, err := h.cluster.Start(ctx, historyController, "")
	return err
}

// prepare frees the job ids of the made-up history, and runs and archives one real job.
func (h *historyRun) prepare(ctx context.Context) error {
	err := h.whileStopped(ctx, func() error {
		survivor, err := replica.ReadSurvivor(h.dataDir())
		if err != nil {
			return err
		}
		member := survivor.Machine.Publish().Member(survivor.ID)
		_, err = replica.Restore(survivor.Machine, replica.Restoration{Dir: h.dataDir(), Member: member, Source: "benchmark", JobIDsAbove: uint32(h.Archived)})
		return err
	})
	if err != nil {
		return err
	}
	_, output, err := h.command(ctx, "sbatch", "--parsable", "--wait", "--wrap", "true")
	if err != nil {
		return err
	}
	id, err := strconv.ParseUint(strings.TrimSpace(output), 10, 32)
	if err != nil {
		return fmt.Errorf("the output of sbatch: %w", err)
	}
	if _, err := h.archiveAll(ctx); err != nil {
		return err
	}
	job, err := h.api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: uint32(id)})
	h.template = &logv1.ArchivedJob{Job: job.GetJob(), Attempts: job.GetAttempts(), Steps: job.GetSteps()}
	return err
}

func (h *historyRun) setArchiveDelay(ctx context.Context, seconds uint32) error {
	return changeSettings(ctx, h.api, &apiv1.Settings{ArchiveAfterS: seconds})
}

// archiveAll returns how many jobs left the state per second, from the first batch on.
func (h *historyRun) archiveAll(ctx context.Context) (perSecond float64, err error) {
	if err := h.setArchiveDelay(ctx, 1); err != nil {
		return 0, err
	}
	var began time.Time
	var atFirst, atBegin uint64
	for {
		cluster, err := h.api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
		if err != nil {
			return 0, err
		}
		var inState uint64
		for _, count := range cluster.JobsByState {
			inState += count
		}
		atFirst = max(atFirst, inState)
		if began.IsZero() && inState < atFirst {
			began, atBegin = time.Now(), inState
		}
		if inState == 0 {
			return float64(atBegin) / time.Since(began).Seconds(), nil
		}
		if err := rest(ctx, 20*time.Millisecond); err != nil {
			return 0, err
		}
	}
}

func (h *historyRun) growTo(ctx context.Context, jobs int) error {
	h.say("filling the store to %d jobs", jobs)
	err := h.whileStopped(ctx, func() error {
		return export.WriteSeed(h.dataDir(), func(w io.Writer) error { return h.writeJobs(ctx, w, jobs) })
	})
	for err == nil {
		if _, statErr := os.Stat(export.SeedPath(h.dataDir())); errors.Is(statErr, fs.ErrNotExist) {
			h.stored = jobs
			return nil
		}
		err = rest(ctx, 100*time.Millisecond)
	}
	return err
}

func (h *historyRun) endOf(id int) time.Time {
	spacing := min(historyJobSpacing, maxHistorySpan/time.Duration(h.Archived))
	return h.lastEnd.Add(-time.Duration(h.Archived-id) * spacing)
}

func (h *historyRun) writeJobs(ctx context.Context, w io.Writer, last int) error {
	out, record := export.NewWriter(w), proto.CloneOf(h.template)
	for id := h.stored + 1; id <= last && ctx.Err() == nil; id++ {
		end := timestamppb.New(h.endOf(id))
		start := timestamppb.New(h.endOf(id).Add(-time.Hour))
		job := record.Job
		job.Id, job.Spec.Name, job.Owner.Uid = uint32(id), fmt.Sprint("sweep-", id), uint32(historyFirstUID+id%historyUsers)
		job.Status.SubmitTime, job.Status.EligibleTime, job.Status.StartTime, job.Status.EndTime = start, start, start, end
		for _, attempt := range record.Attempts {
			attempt.JobId, attempt.PlaceTime, attempt.StartTime, attempt.EndTime = job.Id, start, start, end
		}
		for _, step := range record.Steps {
			step.JobId, step.StartTime, step.EndTime = job.Id, start, end
		}
		encoded, err := proto.Marshal(record)
		if err != nil {
			return err
		}
		if err := out.Write(&logv1.ArchiveItem{Batch: end.AsTime().UnixNano(), Item: &logv1.ArchiveItem_Job{Job: encoded}}); err != nil {
			return err
		}
	}
	return errors.Join(ctx.Err(), out.Finish(0))
}

// measure restarts the controller, and takes its memory after it has answered lookups all over the store.
func (h *historyRun) measure(ctx context.Context) (f historyFigures, err error) {
	for range h.Repeat {
		var began time.Time
		if err := h.whileStopped(ctx, func() error { began = time.Now(); return nil }); err != nil {
			return f, err
		}
		if _, err := h.api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: uint32(h.stored)}); err != nil {
			return f, err
		}
		f.restartMs = append(f.restartMs, milliseconds(time.Since(began)))
		lookupMs, err := h.timeLookups(ctx)
		if err != nil {
			return f, err
		}
		usages, err := h.usages(ctx)
		if err != nil {
			return f, err
		}
		f.lookupMs, f.memoryMB = append(f.lookupMs, lookupMs), append(f.memoryMB, peak(usages, isController))
	}
	return f, nil
}

func (h *historyRun) timeLookups(ctx context.Context) (medianMs float64, err error) {
	var times []float64
	for range historyLookups {
		id := strconv.Itoa(1 + rand.IntN(h.stored))
		took, output, err := h.command(ctx, "sacct", "-nP", "-o", "JobName", "-j", id)
		if err != nil {
			return 0, err
		}
		if !strings.HasPrefix(output, "sweep-"+id+"\n") {
			return 0, fmt.Errorf("sacct -j %s printed %q", id, output)
		}
		times = append(times, milliseconds(took))
	}
	return median(times), nil
}

func (h *historyRun) measureUsersDay(ctx context.Context) error {
	const layout = "2006-01-02T15:04:05"
	from := h.endOf(h.stored / 2).Add(-12 * time.Hour)
	var seconds []float64
	jobs := 0
	for i := range h.Repeat {
		took, output, err := h.command(ctx, "sacct", "-n", "-u", strconv.Itoa(historyFirstUID+i%historyUsers),
			"-S", from.Format(layout), "-E", from.Add(24*time.Hour).Format(layout))
		if err != nil {
			return err
		}
		if jobs = strings.Count(output, "sweep-"); jobs == 0 {
			return errors.New("sacct listed no job of the user's day")
		}
		seconds = append(seconds, took.Seconds())
	}
	h.tell("users_day_jobs", "jobs", float64(jobs))
	h.add("users_day", "s", 1, false, seconds)
	return nil
}

// measureArchiving moves real jobs through Raft into the full store.
func (h *historyRun) measureArchiving(ctx context.Context) error {
	const name = "burst"
	if err := h.setArchiveDelay(ctx, uint32(time.Hour.Seconds())); err != nil {
		return err
	}
	for range historyBurst / queueBatch {
		if err := submitMany(ctx, h.api, queueBatch, name, true); err != nil {
			return err
		}
	}
	cancel := &apiv1.CancelJobsRequest{RequestId: client.NewRequestID(), Filter: &apiv1.JobFilter{Names: []string{name}}}
	if _, err := h.api.Jobs().CancelJobs(ctx, cancel); err != nil {
		return err
	}
	if err := rest(ctx, time.Second); err != nil { // until all are due
		return err
	}
	rate, err := h.archiveAll(ctx)
	if err == nil {
		h.add("archived_per_second", "1/s", 2000, true, []float64{rate})
	}
	return err
}
