package bench

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// command runs one of the cluster's commands and returns how long it took from exec to exit.
func (r *run) command(ctx context.Context, name string, args ...string) (time.Duration, string, error) {
	path, err := r.find(name)
	if err != nil {
		return 0, "", err
	}
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Env, cmd.Dir = r.env, r.dir
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	begin := time.Now()
	err = cmd.Run()
	took := time.Since(begin)
	if err != nil {
		return took, stdout.String(), fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, stderr.String())
	}
	return took, stdout.String(), nil
}

// find looks a command up in the cluster's PATH.
func (r *run) find(name string) (string, error) {
	for _, v := range r.env {
		path, ok := strings.CutPrefix(v, "PATH=")
		if !ok {
			continue
		}
		for _, dir := range filepath.SplitList(path) {
			if info, err := os.Stat(filepath.Join(dir, name)); err == nil && info.Mode().IsRegular() {
				return filepath.Join(dir, name), nil
			}
		}
	}
	return "", fmt.Errorf("the local cluster's PATH has no %s", name)
}

// idleAfter is how long after a launch the cluster is idle again: its end is committed, and nodes have a supervisor ready.
const idleAfter = 250 * time.Millisecond

// times runs a command n times, each after a pause, and returns the median in milliseconds.
func (r *run) times(ctx context.Context, n int, pause time.Duration, name string, args ...string) (float64, error) {
	var took []float64
	for range n {
		if err := rest(ctx, pause); err != nil {
			return 0, err
		}
		d, _, err := r.command(ctx, name, args...)
		if err != nil {
			return 0, err
		}
		took = append(took, milliseconds(d))
	}
	return median(took), nil
}

// launches measures commands from exec to exit on an idle cluster.
func launches(ctx context.Context, r *run) error {
	script := filepath.Join(r.dir, "true.sh")
	if err := os.WriteFile(script, []byte("#!/bin/sh\nexec true\n"), 0o755); err != nil {
		return err
	}
	for _, what := range []struct {
		name   string
		target float64
		pause  time.Duration
		args   []string
	}{
		{"sbatch", 20, 0, []string{"sbatch", "--hold", "-o", "/dev/null", script}},
		{"srun_4_nodes", 100, idleAfter, []string{"srun", "-N4", "-n4", "hostname"}},
		{"srun_4_nodes_in_a_row", 130, 0, []string{"srun", "-N4", "-n4", "hostname"}},
		{"srun_1_task", 130, 0, []string{"srun", "-n1", "true"}},
	} {
		var medians []float64
		for i := range r.Repeat {
			r.say("%s, run %d of %d", what.name, i+1, r.Repeat)
			took, err := r.times(ctx, 20, what.pause, what.args[0], what.args[1:]...)
			if err != nil {
				return err
			}
			medians = append(medians, took)
		}
		r.add(what.name, "ms", what.target, false, medians)
	}
	return steps(ctx, r)
}

// steps measures steps over four nodes in an allocation that is there, and how far apart their tasks were executed.
func steps(ctx context.Context, r *run) error {
	var medians, skews []float64
	for i := range r.Repeat {
		r.say("steps, run %d of %d", i+1, r.Repeat)
		name := fmt.Sprintf("steps-%d", i)
		if _, _, err := r.command(ctx, "salloc", "-N4", "--no-shell", "-J", name); err != nil {
			return err
		}
		list, err := r.api.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Filter: &apiv1.JobFilter{Names: []string{name}}})
		if err != nil || len(list.Jobs) != 1 {
			return errors.Join(err, errors.New("the allocation was not found"))
		}
		id := list.Jobs[0].Id
		took, err := r.times(ctx, 20, idleAfter, "srun", fmt.Sprintf("--jobid=%d", id), "-N4", "-n4", "hostname")
		if err != nil {
			return err
		}
		job, err := r.api.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
		if err != nil {
			return err
		}
		var skew []float64
		for _, step := range job.Steps {
			if step.EndTime != nil {
				skew = append(skew, float64(step.StartSkewUs)/1000)
			}
		}
		medians, skews = append(medians, took), append(skews, median(skew))
		if _, _, err := r.command(ctx, "scancel", fmt.Sprint(id)); err != nil {
			return err
		}
	}
	r.add("step_4_nodes", "ms", 70, false, medians)
	r.add("start_skew_4_nodes", "ms", 20, false, skews)
	return nil
}

// throughput measures 1,000 jobs of one `true` each from the first submission to the last end.
func throughput(ctx context.Context, r *run) error {
	const jobs = 1000
	var rates []float64
	for i := range r.Repeat {
		r.say("%d jobs, run %d of %d", jobs, i+1, r.Repeat)
		name := fmt.Sprintf("throughput-%d", i)
		begin := time.Now()
		for range jobs / 100 {
			if err := submitMany(ctx, r.api, 100, name, false); err != nil {
				return err
			}
		}
		if err := r.ended(ctx, name, jobs); err != nil {
			return err
		}
		rates = append(rates, jobs/time.Since(begin).Seconds())
	}
	r.add("true_jobs", "1/s", 40, true, rates)
	return nil
}

// ended waits until all jobs of a name have ended, and checks that they did so well.
func (r *run) ended(ctx context.Context, name string, jobs int) error {
	filter := &apiv1.JobFilter{Names: []string{name}, Active: true}
	for {
		answer, err := r.api.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Filter: filter, Brief: true, Page: &apiv1.Page{Size: 1}})
		if err != nil {
			return err
		}
		if len(answer.Jobs) == 0 {
			break
		}
		if err := rest(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
	answer, err := r.api.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Brief: true, Filter: &apiv1.JobFilter{
		Names: []string{name}, States: []apiv1.JobState{apiv1.JobState_JOB_STATE_COMPLETED},
	}})
	if err != nil {
		return err
	}
	if len(answer.Jobs) != jobs {
		return fmt.Errorf("%d of %d jobs completed", len(answer.Jobs), jobs)
	}
	return nil
}
