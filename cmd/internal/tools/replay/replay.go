package replay

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/sched/simulate"
	"github.com/muster-hpc/muster/sched/simulate/trace"
)

// Options are what muster simulate is told.
type Options struct {
	// Trace, Cluster and Policy are files. Policy may be empty.
	Trace, Cluster, Policy string
	// Planner names how jobs may pass others that wait: one of simulate.Planners; empty means the first.
	Planner string
	// Limits says what the planner knows of how long jobs run: "trace", "exact", or a factor on the exact time.
	Limits string
	// Jobs is how many of the first jobs are simulated; 0 means all.
	Jobs int
	// MTTF is the mean time between failures of a node, Repair the time until it is back.
	MTTF, Repair time.Duration
	Seed         uint64
	// IdleTimes are compared, each for all pools in a run of its own. The report is that of the first.
	IdleTimes []time.Duration
	// Textbook adds the results of the reference policies.
	Textbook bool
	// Page and Picture are files to write; empty means none.
	Page, Picture string
	// Window is how much of the time the chart of nodes shows; 0 chooses.
	Window time.Duration
	// Progress is told what is done; nil hears nothing.
	Progress func(line string)
}

const (
	// minMTTF keeps the number of failures within what can be simulated.
	minMTTF = time.Minute
	// maxSpan bounds the times of the options at about 114 years, which a time.Duration holds with room to spare.
	maxSpan = 1_000_000 * time.Hour
)

func (o *Options) checkTimes() error {
	if o.MTTF != 0 && (o.MTTF < minMTTF || o.MTTF > maxSpan) {
		return fmt.Errorf("--mttf %v: use 0, or a time from %v to %.0fh", o.MTTF, minMTTF, maxSpan.Hours())
	}
	if o.Repair < 0 || o.Repair > maxSpan {
		return fmt.Errorf("--repair %v: use a time from 0 to %.0fh", o.Repair, maxSpan.Hours())
	}
	if o.Window < 0 || o.Window > maxSpan {
		return fmt.Errorf("--window %v: use a time from 0 to %.0fh", o.Window, maxSpan.Hours())
	}
	return nil
}

// Run simulates and writes the files that were asked for. It ends early with ctx.
func Run(ctx context.Context, o Options) (*simulate.Report, error) {
	if err := o.checkTimes(); err != nil {
		return nil, err
	}
	cfg, err := o.load()
	if err != nil {
		return nil, err
	}
	told := time.Now()
	cfg.Progress = func(left int) error {
		if o.Progress != nil && time.Since(told) > progressEvery {
			told = time.Now()
			o.Progress(fmt.Sprintf("%d of %d jobs have not ended", left, len(cfg.Workload.Jobs)))
		}
		return ctx.Err()
	}
	result, err := simulate.Run(cfg)
	if err != nil {
		return nil, fmt.Errorf("simulate %s: %w", o.Trace, err)
	}
	report := result.Report(cfg)
	if err := compareIdleTimes(cfg, o.IdleTimes, report); err != nil {
		return nil, err
	}
	if o.Textbook {
		if report.Textbook, err = textbooks(cfg); err != nil {
			return nil, err
		}
	}
	return report, o.draw(cfg, result, report)
}

// progressEvery is how often somebody who waits is told how far it is.
const progressEvery = 5 * time.Second

func (o *Options) load() (*simulate.Config, error) {
	cluster, err := ReadCluster(o.Cluster)
	if err != nil {
		return nil, err
	}
	if o.Policy != "" {
		if err := ReadPolicy(o.Policy, cluster); err != nil {
			return nil, err
		}
	}
	if err := checkIdleTimes(o.IdleTimes, cluster); err != nil {
		return nil, err
	}
	if len(o.IdleTimes) > 0 {
		setIdleTime(cluster, o.IdleTimes[0])
	}
	w, err := ReadTrace(o.Trace, cluster)
	if err != nil {
		return nil, err
	}
	if o.Jobs > 0 && o.Jobs < len(w.Jobs) {
		w.Jobs = w.Jobs[:o.Jobs]
	}
	noteUnknownPartitions(w, cluster)
	switch factor, err := strconv.ParseFloat(o.Limits, 64); {
	case o.Limits == "" || o.Limits == "trace":
	case o.Limits == "exact":
		w.Estimate(1)
	case err != nil || !(factor >= 1 && factor <= 1000):
		return nil, fmt.Errorf("--limits=%s: use trace, exact, or a factor from 1 to 1000", o.Limits)
	default:
		w.Estimate(factor)
	}
	for _, j := range w.Jobs {
		if j.Wait != nil && j.LimitS != trace.Unlimited { // Such a job has a Spec of its own.
			j.Spec.TimeLimitS = j.LimitS
		}
	}
	return &simulate.Config{Cluster: cluster, Workload: w, Planner: o.Planner, Costs: simulate.Measured, Failures: simulate.Failures{MTTF: o.MTTF, Repair: o.Repair, Seed: o.Seed}}, nil
}

// noteUnknownPartitions says which jobs do not run in the partition that the trace names.
func noteUnknownPartitions(w *trace.Workload, c *simulate.Cluster) {
	isKnown := map[string]bool{"": true}
	for _, p := range c.Configuration.GetPartitions() {
		isKnown[p.Name] = true
	}
	count, unknown := 0, map[string]bool{}
	for _, j := range w.Jobs {
		if !isKnown[j.Queue] {
			count++
			unknown[j.Queue] = true
		}
	}
	if count > 0 {
		names := notation.Printable(strings.Join(slices.Sorted(maps.Keys(unknown)), ", "))
		w.Notes = append(w.Notes, fmt.Sprintf("%d jobs went to the default partition, because the cluster file lacks theirs: %.200s", count, names))
	}
}

// ReadTrace reads a workload in any of the formats, compressed by gzip or not. What it is shows in its first lines.
func ReadTrace(path string, c *simulate.Cluster) (*trace.Workload, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read the trace: %w", err)
	}
	defer file.Close()
	in := bufio.NewReaderSize(file, 64<<10)
	if head, _ := in.Peek(2); bytes.Equal(head, []byte{0x1f, 0x8b}) {
		plain, err := gzip.NewReader(in)
		if err != nil {
			return nil, fmt.Errorf("read the trace %s: %w", path, err)
		}
		in = bufio.NewReaderSize(plain, 64<<10)
	}
	w, err := parseTrace(bufio.NewReader(plainText(in)), filepath.Dir(path), c)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return w, nil
}

func parseTrace(in *bufio.Reader, dir string, c *simulate.Cluster) (*trace.Workload, error) {
	head, err := in.Peek(4096)
	if err != nil && err != io.EOF {
		return nil, err
	}
	for line := range strings.Lines(string(head)) { // A title or a warning may come first.
		if readSacctHeader(strings.TrimSpace(line)) != nil {
			return readSacct(in, c)
		}
	}
	for line := range strings.Lines(string(head)) {
		line = strings.TrimSpace(line)
		switch {
		case strings.Trim(line, ",;") == "" || line[0] == '#':
			continue
		case strings.HasPrefix(line, "JobID") || strings.Count(line, "|") > 2 && line[0] != ';' && !strings.Contains(line, " sbatch"):
			return nil, errors.New("sacct's output needs a header and delimiters; " + sacctAdvice)
		case line[0] == ';' || len(strings.Fields(line)) >= 18 && !strings.Contains(line, "sbatch"):
			return trace.SWF(in)
		case strings.Contains(line, " sbatch"):
			unit := trace.CPU
			if c.Units(trace.GPU) > 0 {
				unit = trace.GPU
			}
			return sbatchLines(in, dir, unit)
		case bytes.ContainsAny(head, ",;\t"): // The line may be a title.
			return trace.CSV(in)
		}
		break
	}
	return nil, fmt.Errorf("unknown trace format: use the output of sacct -P, SWF, CSV with a header line, or lines TIME sbatch …")
}

// textbooks replays the jobs through the reference policies, on a machine that is one number of units.
func textbooks(cfg *simulate.Config) (map[string]simulate.Service, error) {
	units := cfg.Cluster.Units(cfg.Workload.Unit)
	for i := range cfg.Workload.Jobs {
		if j := &cfg.Workload.Jobs[i]; j.Size == 0 || j.Size > units {
			return nil, fmt.Errorf("--textbook needs job sizes, and job %d has none or is larger than the cluster: omit the option, or remove the job", j.ID)
		}
	}
	all := map[string]simulate.Service{}
	for name, t := range map[string]simulate.Textbook{"easy": {Backfill: true}, "easy_exact": {Backfill: true, Perfect: true}, "fcfs": {}} {
		all[name] = simulate.ServiceOf(t.Run(cfg.Workload, units), units)
	}
	return all, nil
}

// percent writes a share.
func percent(share float64) string { return strconv.FormatFloat(100*share, 'f', 1, 64) + " %" }

// seconds writes a time as people read it.
func seconds(s float64) string {
	if s < 60 {
		return strconv.FormatFloat(s, 'f', 1, 64) + " s"
	}
	d := time.Duration(math.Round(s)) * time.Second
	if d < 24*time.Hour {
		return strings.Replace(d.String(), "m0s", "m", 1)
	}
	return strconv.FormatFloat(d.Hours()/24, 'f', 1, 64) + " d"
}
