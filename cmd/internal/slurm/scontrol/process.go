package scontrol

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxAncestors bounds the search for a process that names its job.
const maxAncestors = 64

// jobOfProcess returns the id of the job that a process of this host belongs to; 0 if there is none. Any user can read a process's
// cgroup. On a node without cgroups the variables tell, which only the owner and root can read.
func jobOfProcess(pid string) uint32 {
	inCgroup := regexp.MustCompile(`/job_(\d+)\.\d+`)
	inTask := regexp.MustCompile(`\x00MUSTER_JOB_ID=(\d+)\x00`)
	parent := regexp.MustCompile(`\nPPid:\s*(\d+)`)
	find := func(pattern *regexp.Regexp, file string) string {
		data, _ := os.ReadFile("/proc/" + pid + "/" + file) // A process that is gone, or another user's, says nothing.
		if found := pattern.FindStringSubmatch("\x00" + string(data)); found != nil {
			return found[1]
		}
		return ""
	}
	for i := 0; i < maxAncestors && pid != ""; i++ {
		if id, err := strconv.ParseUint(cmp.Or(find(inCgroup, "cgroup"), find(inTask, "environ")), 10, 32); err == nil {
			return uint32(id)
		}
		pid = find(parent, "status")
	}
	return 0
}

// pidInfo names the job of a process, and says when that ends.
func pidInfo(ctx context.Context, c *call) error {
	if len(c.words) != 1 || strings.Trim(c.words[0], "0123456789") != "" {
		return errors.New("name one process of this host by its id: scontrol pidinfo PID")
	}
	id := jobOfProcess(c.words[0])
	if id == 0 {
		return c.fail("Failed to locate job for requested pid")
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
	if err != nil {
		return c.fail(fetch.Error("slurm_get_end_time", err))
	}
	view := &record.View{Now: fetch.StateTime(answer.GetInfo())}
	end := (&record.Row{Job: answer.GetJob(), View: view}).End()
	if end.IsZero() {
		end = view.Now.Add(longest)
	}
	fmt.Fprintf(c.s.Stdout, "Slurm JobId=%d ends at %s\nJob remaining time is %d seconds\n", id, end.Local().Format("2006-01-02T15:04:05"), max(end.Sub(view.Now), 0)/time.Second)
	return nil
}

// notify writes a message to the standard error of a running job.
func notify(ctx context.Context, c *call) error {
	if len(c.words) < 2 {
		return c.fail("too few arguments for keyword:notify")
	}
	named, err := fetch.JobIDs(c.words[0])
	if err != nil || named.Empty() {
		return fmt.Errorf("Invalid job id specified: %s", c.words[0])
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	answer, err := cluster.Jobs().CancelJobs(ctx, &apiv1.CancelJobsRequest{
		RequestId: c.s.RequestID(), Filter: &apiv1.JobFilter{JobIds: named.IDs, Elements: named.Elements},
		Notification: cmp.Or(strings.Join(c.words[1:], " "), " "), // An empty text would cancel the job.
	})
	if err != nil {
		return c.explain(err)
	}
	return c.refusals(answer.GetRefusals())
}
