package sidebyside

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/ops/host/wake"
)

// The units of rows.
const (
	milliseconds = "ms"
	perSecond    = "1/s"
)

const (
	submitHeldJob = "sbatch -H -o /dev/null --wrap true"
	sbatchLoops   = 8
	// drainPollInterval is the time between two looks at whether the short jobs have ended.
	drainPollInterval = 200 * time.Millisecond
	// drainTimeout ends the wait for short jobs that never run. Slurm needs about 20 s.
	drainTimeout = 10 * time.Minute
)

// sizes are the amounts of work.
type sizes struct {
	srunRuns, sinfoRuns, sbatchRuns, squeueRuns, longSqueueRuns int
	shortJobs, loopJobs, longQueue                              int
	// apiTime is how long the API callers submit. They stop earlier after apiJobs, which keeps the queue below longQueue.
	apiTime time.Duration
	apiJobs int
}

var (
	fullSizes = sizes{
		srunRuns: 11, sinfoRuns: 30, sbatchRuns: 50, squeueRuns: 9, longSqueueRuns: 3,
		shortJobs: 500, loopJobs: 2000, longQueue: 100_000,
		apiTime: 5 * time.Second, apiJobs: 90_000,
	}
	quickSizes = sizes{
		srunRuns: 3, sinfoRuns: 5, sbatchRuns: 10, squeueRuns: 3, longSqueueRuns: 1,
		shortJobs: 16, loopJobs: 40, longQueue: 1000,
		apiTime: time.Second, apiJobs: 500,
	}
)

// row is one kind of work that is compared.
type row struct {
	name, work, unit string
	// requiredRatio is how many times better than Slurm Muster must be.
	requiredRatio float64
	// sufficientRate meets the requirement whatever the ratio; 0 if only the ratio counts.
	sufficientRate float64
	// queuedJobs is the queue length that the row needs.
	queuedJobs int
	// lastRoundOnly is set if filling Slurm's queue for the row takes minutes. Its repeated runs replace the rounds.
	lastRoundOnly bool
	measure       func(context.Context, *cluster) ([]float64, error)
}

const apiRowName = "api"

// allRows returns the rows in the order of measurement: those that need an empty queue come first.
func allRows(s sizes) []row {
	shortQueue := s.sbatchRuns + s.loopJobs
	return []row{
		{name: "srun", work: "srun -N4 -n4 hostname", unit: milliseconds, requiredRatio: 2, measure: s.timeSrun},
		{name: "sinfo", work: "sinfo", unit: milliseconds, requiredRatio: 1.3, measure: s.timeSinfo},
		{name: "short-jobs", work: "short jobs, end to end", unit: perSecond, requiredRatio: 5, measure: s.rateShortJobs},
		{name: "sbatch", work: "sbatch", unit: milliseconds, requiredRatio: 1, measure: s.timeSbatch},
		{
			name: "sbatch-loops", work: fmt.Sprintf("%d loops of sbatch", sbatchLoops), unit: perSecond,
			requiredRatio: 1, measure: s.rateSbatchLoops,
		},
		{
			name: "squeue", work: fmt.Sprintf("squeue, %d jobs", shortQueue), unit: milliseconds,
			requiredRatio: 3, queuedJobs: shortQueue, measure: timeSqueue(s.squeueRuns),
		},
		{
			name: "muster-jobs", work: "muster jobs, or squeue", unit: milliseconds,
			requiredRatio: 1, queuedJobs: shortQueue, measure: s.timeOwnListing,
		},
		{
			name: apiRowName, work: "API submissions", unit: perSecond,
			requiredRatio: 5, sufficientRate: 5000, measure: s.rateAPI,
		},
		{
			name: "squeue-long", work: fmt.Sprintf("squeue, %d jobs", s.longQueue), unit: milliseconds,
			requiredRatio: 5, queuedJobs: s.longQueue, lastRoundOnly: true, measure: timeSqueue(s.longSqueueRuns),
		},
	}
}

// selectRows returns the named rows in the order of measurement, or all rows if there are no names.
func selectRows(rows []row, names []string) ([]row, error) {
	if len(names) == 0 {
		return rows, nil
	}
	var known []string
	var selected []row
	for _, row := range rows {
		known = append(known, row.name)
		if slices.Contains(names, row.name) {
			selected = append(selected, row)
		}
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("unknown row %q; use one of %s", name, strings.Join(known, ", "))
		}
	}
	return selected, nil
}

func rowsOfRound(rows []row, isLastRound bool) []row {
	return slices.DeleteFunc(slices.Clone(rows), func(r row) bool { return r.lastRoundOnly && !isLastRound })
}

func needsAPIClient(rows []row) bool {
	return slices.ContainsFunc(rows, func(r row) bool { return r.name == apiRowName || r.queuedJobs > 0 })
}

func (s sizes) timeSrun(ctx context.Context, c *cluster) ([]float64, error) {
	// The first run is not counted: it loads the programs and opens the daemons' connections.
	times, err := c.timeCommand(ctx, "srun -N4 -n4 hostname", 1+s.srunRuns, func(output string) error {
		if len(strings.Fields(output)) != nodeCount {
			return fmt.Errorf("expected %d host names, got %q", nodeCount, output)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return times[1:], nil
}

func (s sizes) timeSinfo(ctx context.Context, c *cluster) ([]float64, error) {
	return c.timeCommand(ctx, "sinfo", s.sinfoRuns, func(output string) error {
		if !strings.HasPrefix(output, "PARTITION") || !strings.Contains(output, "\nmain*") {
			return fmt.Errorf("expected a table with the partition main, got %q", output)
		}
		return nil
	})
}

// rateShortJobs runs an array of jobs that end at once, from its submission until the queue is empty.
func (s sizes) rateShortJobs(ctx context.Context, c *cluster) ([]float64, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, drainTimeout, fmt.Errorf("the jobs did not end within %v", drainTimeout))
	defer cancel()
	begin := time.Now()
	output, _, err := c.runCommand(ctx, fmt.Sprintf("sbatch -a 1-%d -o /dev/null --wrap true", s.shortJobs))
	if err != nil {
		return nil, err
	}
	id, err := parseJobID(output)
	if err != nil {
		return nil, err
	}
	if err := awaitEmptyQueue(ctx, c); err != nil {
		return nil, err
	}
	took := time.Since(begin)

	output, _, err = c.runCommand(ctx, fmt.Sprintf("squeue -h -r -t COMPLETED -j %d -o %%i", id))
	if err != nil {
		return nil, err
	}
	if completed := countLines(output); completed != s.shortJobs {
		return nil, fmt.Errorf("%d of %d jobs completed", completed, s.shortJobs)
	}
	return rateOf(s.shortJobs, took), nil
}

func awaitEmptyQueue(ctx context.Context, c *cluster) error {
	for {
		output, _, err := c.runCommand(ctx, "squeue -h")
		if err != nil || output == "" {
			return err
		}
		if !wake.Sleep(ctx, drainPollInterval) {
			return context.Cause(ctx)
		}
	}
}

func (s sizes) timeSbatch(ctx context.Context, c *cluster) ([]float64, error) {
	times, err := c.timeCommand(ctx, submitHeldJob, s.sbatchRuns, checkJobID)
	if err != nil {
		return nil, err
	}
	return times, c.confirmSubmitted(ctx, s.sbatchRuns)
}

func (s sizes) rateSbatchLoops(ctx context.Context, c *cluster) ([]float64, error) {
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(sbatchLoops)
	begin := time.Now()
	for range s.loopJobs {
		group.Go(func() error {
			_, err := c.timeCommand(groupCtx, submitHeldJob, 1, checkJobID)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	took := time.Since(begin)
	return rateOf(s.loopJobs, took), c.confirmSubmitted(ctx, s.loopJobs)
}

func checkJobID(output string) error {
	_, err := parseJobID(output)
	return err
}

func timeSqueue(runs int) func(context.Context, *cluster) ([]float64, error) {
	return func(ctx context.Context, c *cluster) ([]float64, error) { return c.timeListing(ctx, "squeue", runs) }
}

func (s sizes) timeOwnListing(ctx context.Context, c *cluster) ([]float64, error) {
	return c.timeListing(ctx, c.ownListing, s.squeueRuns)
}

func (s sizes) rateAPI(ctx context.Context, c *cluster) ([]float64, error) {
	jobs, took, err := c.api.submitSingly(ctx, s.apiJobs, s.apiTime)
	if err != nil {
		return nil, err
	}
	return rateOf(jobs, took), c.confirmSubmitted(ctx, jobs)
}

func rateOf(count int, took time.Duration) []float64 {
	return []float64{float64(count) / took.Seconds()}
}
