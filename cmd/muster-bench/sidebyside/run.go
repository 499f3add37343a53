package sidebyside

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/muster-hpc/muster/cmd/muster-bench/request"
)

// maxRounds catches typing errors: a round takes minutes.
const maxRounds = 100

// Options say what to compare and how.
type Options struct {
	request.Comparison
	// Progress receives one line per step.
	Progress func(string)
}

// contender is a workload manager in one configuration.
type contender interface {
	name() string
	// start starts a cluster in an empty directory. On an error it leaves nothing running.
	start(ctx context.Context, dir string) (*cluster, error)
}

// samples holds the measured values of one contender by row name.
type samples map[string][]float64

// Run measures the selected rows on Slurm and on Muster in turn.
func Run(ctx context.Context, options Options) (report *Report, err error) {
	if options.Rounds < 1 || options.Rounds > maxRounds {
		return nil, fmt.Errorf("--rounds is %d; it must be between 1 and %d", options.Rounds, maxRounds)
	}
	sizes := fullSizes
	if options.Quick {
		sizes = quickSizes
	}
	rows, err := selectRows(allRows(sizes), options.Rows)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	// munged requires that everyone can reach its socket.
	if err := os.Chmod(dir, 0o755); err != nil {
		return nil, err
	}
	slurm, err := prepareSlurm(ctx, options.SlurmPath, dir, needsAPIClient(rows))
	if err != nil {
		return nil, err
	}

	contenders := []contender{slurm, muster{bin: options.Bin, controllers: 3}, muster{bin: options.Bin, controllers: 1}}
	results := []samples{{}, {}, {}}
	for round := 1; round <= options.Rounds; round++ {
		roundRows := rowsOfRound(rows, round == options.Rounds)
		if len(roundRows) == 0 {
			continue
		}
		for i, contender := range contenders {
			progress := func(step string) {
				options.Progress(fmt.Sprintf("round %d of %d, %s: %s", round, options.Rounds, contender.name(), step))
			}
			clusterDir := filepath.Join(dir, fmt.Sprintf("%d.%d", round, i))
			if err := measureRound(ctx, contender, clusterDir, roundRows, results[i], progress); err != nil {
				return nil, fmt.Errorf("%s: %w", contender.name(), err)
			}
		}
	}
	return newReport(options, slurm.version, rows, results[0], results[1], results[2]), nil
}

// measureRound starts a fresh cluster in dir, measures the rows on it, and stops it. Its files stay until the end of the run:
// ext4 without a journal creates files slowly for minutes after many were deleted, which the next contender would pay for.
func measureRound(ctx context.Context, contender contender, dir string, rows []row, results samples, progress func(string)) (err error) {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	progress("starting the cluster")
	cluster, err := contender.start(ctx, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.stop()) }()

	for _, row := range rows {
		if cluster.queued < row.queuedJobs {
			progress(fmt.Sprintf("filling the queue to %d jobs", row.queuedJobs))
			if err := cluster.fillQueue(ctx, row.queuedJobs); err != nil {
				return fmt.Errorf("fill the queue: %w", err)
			}
		}
		values, err := row.measure(ctx, cluster)
		if err != nil {
			return fmt.Errorf("%s: %w", row.work, err)
		}
		progress(fmt.Sprintf("%s: %.1f %s", row.work, median(values), row.unit))
		if !row.lastRoundOnly {
			values = []float64{median(values)}
		}
		results[row.name] = append(results[row.name], values...)
	}
	return nil
}
