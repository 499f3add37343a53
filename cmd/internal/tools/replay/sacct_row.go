package replay

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/sched/simulate"
	"github.com/muster-hpc/muster/sched/simulate/trace"
)

// sacctJob is one run of a job. A requeued job has several.
type sacctJob struct {
	id, user, account, partition string
	isStep                       bool
	// hasDayNumbers is set if a spreadsheet has rewritten its times.
	hasDayNumbers bool
	// eligible is when its wait began: after its dependencies, holds and begin time. start is zero if it never ran.
	eligible, start             time.Time
	run                         time.Duration
	limitS                      uint32
	nodes, cpus, gpus, memoryMB uint64
}

type sacctRow struct {
	header *sacctHeader
	fields []string
}

// get returns the first of some columns that has a value.
func (r sacctRow) get(names ...string) string {
	for _, name := range names {
		if i := slices.Index(r.header.names, name); i >= 0 {
			if text := strings.TrimSpace(r.fields[i]); !slices.Contains([]string{"", "Unknown", "None", "N/A", "INVALID"}, text) {
				return text
			}
		}
	}
	return ""
}

var sacctID = lazyregexp.New(`^\d+([_+][^.]+)?(\..+)?$`)

func (r sacctRow) parse() (j sacctJob, err error) {
	j = sacctJob{id: r.get("jobid", "jobidraw"), user: r.get("user", "uid"), account: r.get("account"), partition: r.get("partition")}
	parts := sacctID.FindStringSubmatch(j.id)
	if parts == nil {
		return j, fmt.Errorf("%.40q is no job id", j.id)
	}
	if j.isStep = parts[2] != ""; j.isStep {
		return j, nil
	}
	j.hasDayNumbers = r.restoreTimes()
	var end time.Time
	if err := errors.Join(readMoment(r.get("eligible", "submit"), &j.eligible), readMoment(r.get("start"), &j.start), readMoment(r.get("end"), &end)); err != nil || j.start.IsZero() {
		return j, err
	}
	if j.run, err = r.readRunTime(j.start, end); err != nil {
		return j, err
	}
	if j.eligible.IsZero() || j.eligible.After(j.start) {
		j.eligible = j.start
	}
	j.limitS = trace.Unlimited // also for UNLIMITED and Partition_Limit
	limit := r.get("timelimit", "timelimitraw")
	if seconds, err := value.TimeLimit(limit); err == nil && seconds > 0 {
		j.limitS = seconds
	} else if err != nil && strings.ContainsAny(limit, "0123456789") {
		return j, fmt.Errorf("%.40q is no time limit such as 1-12:00:00", limit)
	}
	if err := r.readSize(&j); err != nil || j.cpus > 0 {
		return j, err
	}
	j.start = time.Time{} // It was cancelled in the queue, which older releases record as a start.
	return j, nil
}

func readMoment(text string, into *time.Time) error {
	if text == "" {
		return nil
	}
	since1970, err := moment(strings.Replace(text, " ", "T", 1))
	isRounded := strings.Contains(strings.ToUpper(text), "E+") // as a spreadsheet shows a long number
	if err != nil || isRounded {
		return fmt.Errorf("%.40q is no time such as 2026-01-31T12:00:00; export with SLURM_TIME_FORMAT unset", text)
	}
	*into = time.Unix(0, 0).Add(since1970)
	return nil
}

// readRunTime prefers the elapsed time, which neither suspension nor a change of the clocks distorts.
func (r sacctRow) readRunTime(start, end time.Time) (time.Duration, error) {
	if text := r.get("elapsedraw"); text != "" {
		seconds, err := strconv.ParseUint(text, 10, 32)
		return time.Duration(seconds) * time.Second, err
	}
	text := r.get("elapsed")
	if text == "" && end.IsZero() {
		return 0, errors.New("the job has not ended, and there is no column Elapsed")
	} else if text == "" {
		return max(0, end.Sub(start)), nil
	}
	var seconds uint64
	for i, field := range slices.Backward(strings.FieldsFunc(text, func(r rune) bool { return r == ':' || r == '-' })) {
		number, err := strconv.ParseUint(field, 10, 16)
		place := strings.Count(text, ":") + strings.Count(text, "-") - i
		if err != nil || place > 3 || !strings.Contains(text, ":") {
			return 0, fmt.Errorf("%.40q is no elapsed time", text)
		}
		seconds += number * []uint64{1, 60, 3600, 86400}[place]
	}
	return time.Duration(seconds) * time.Second, nil
}

func (r sacctRow) readSize(j *sacctJob) (err error) {
	tres := map[string]string{"node": r.get("allocnodes", "nnodes", "reqnodes"), "cpu": r.get("alloccpus", "ncpus", "reqcpus")}
	for item := range strings.SplitSeq(r.get("allocgres", "reqgres"), ",") { // before Slurm 20.11
		if strings.HasPrefix(item, "gpu:") {
			tres["gres/gpu"] = item[strings.LastIndexByte(item, ':')+1:]
		}
	}
	for item := range strings.SplitSeq(r.get("alloctres", "reqtres"), ",") {
		name, count, isPair := strings.Cut(item, "=")
		if !isPair && item != "" {
			return fmt.Errorf("%.40q is no TRES", item)
		}
		if strings.HasPrefix(name, "gres/gpu:") && tres["gres/gpu"] == "" { // A site may account only for types.
			name = "gres/gpu"
		}
		tres[name] = count
	}
	read := func(name string, unit float64) uint64 {
		count, failure := readAmount(tres[name], unit)
		err = cmp.Or(err, failure)
		return count
	}
	j.nodes, j.cpus, j.gpus, j.memoryMB = read("node", 1), read("cpu", 1), read("gres/gpu", 1), read("mem", 1<<20)
	return err
}

// readAmount reads a number of units, or one that sacct has shortened, such as 1.50K nodes or 62.50G of memory.
func readAmount(text string, unit float64) (uint64, error) {
	digits := strings.TrimRight(text, "KMGTP")
	number, err := strconv.ParseFloat(cmp.Or(digits, "0"), 64)
	if suffix := text[len(digits):]; suffix != "" {
		number *= math.Pow(1024, float64(strings.Index("KMGTP", suffix)+1)) / unit
	}
	if err != nil || !(number >= 0 && number < 1<<40) || unit == 1 && number > math.MaxUint32 {
		return 0, fmt.Errorf("%.40q is no amount", text)
	}
	return uint64(math.Round(number)), nil
}

// toTrace spreads the job evenly over its nodes. numbers gives users and accounts theirs.
func (j sacctJob) toTrace(id uint32, unit trace.Unit, c *simulate.Cluster, numbers map[string]uint32) trace.Job {
	numberOf := func(name string) uint32 {
		numbers[name] = cmp.Or(numbers[name], uint32(len(numbers)+1))
		return numbers[name]
	}
	request := &apiv1.ResourceRequest{Ntasks: uint32(j.cpus), GpusTotal: uint32(j.gpus), MemoryPerCpuMb: j.memoryMB / j.cpus}
	if j.nodes > 0 {
		request = &apiv1.ResourceRequest{
			NodesMin: uint32(j.nodes), NtasksPerNode: 1, CpusPerTask: uint32(max(1, j.cpus/j.nodes)),
			GpusPerNode: uint32((j.gpus + j.nodes - 1) / j.nodes), MemoryPerNodeMb: j.memoryMB / j.nodes,
		}
	}
	job := trace.Job{
		ID: id, Submit: j.eligible.Sub(time.Unix(0, 0)), Run: max(j.run, time.Second), LimitS: j.limitS, Size: uint32(j.cpus), Wait: new(j.start.Sub(j.eligible)),
		User: numberOf("user " + j.user), Group: numberOf("account " + j.account), Queue: j.partition,
		Spec: &apiv1.JobSpec{Resources: request, Requeue: true, AutomaticRecovery: true},
	}
	if unit == trace.GPU {
		job.Size = uint32(j.gpus)
	}
	if slices.ContainsFunc(c.Configuration.GetPartitions(), func(p *apiv1.Partition) bool { return p.Name == j.partition }) {
		job.Spec.Partitions = []string{j.partition}
	}
	return job
}
