package sidebyside

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
	"github.com/muster-hpc/muster/cmd/internal/tools/dev"
	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	// musterCallers share one client, as Slurm's threads share one process. Each waits for a quorum's fsync, so it takes
	// many to keep the controllers busy.
	musterCallers = 512
	// bulkJobsPerCall keeps one call well below the size limit of a log entry.
	bulkJobsPerCall = 500
)

// muster is the contender Muster.
type muster struct {
	bin         string
	controllers int
}

func (m muster) name() string {
	if m.controllers == 1 {
		return "Muster with one controller"
	}
	return "Muster"
}

func (m muster) start(ctx context.Context, dir string) (_ *cluster, err error) {
	stop := func() error {
		local, err := dev.Open(dir)
		if errors.Is(err, localcluster.ErrNoCluster) {
			return nil
		}
		if err != nil {
			return err
		}
		return local.Down()
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, stop())
		}
	}()
	local, _, err := dev.Up(ctx, dev.Options{
		Dir: dir, Bin: m.bin, Controllers: m.controllers, Timing: "production",
		Nodes: nodeCount, CPUs: cpusPerNode, GPUs: gpusPerNode,
	})
	if err != nil {
		return nil, err
	}
	variables, err := local.Env("")
	if err != nil {
		return nil, err
	}
	c := &cluster{env: neutralEnvironment(), dir: dir, stop: stop, commands: map[string]string{}, ownListing: "muster jobs"}
	for _, variable := range variables {
		switch variable.Name {
		case client.SocketVariable:
			c.api = musterAPI{socket: variable.Value}
		case "PATH":
			for _, name := range append([]string{"muster"}, commandNames...) {
				if c.commands[name] = slurmpeer.FindProgram(variable.Value, name); c.commands[name] == "" {
					return nil, fmt.Errorf("%s is not in %s; run `make build`", name, variable.Value)
				}
			}
			variable.Value += string(os.PathListSeparator) + systemPath
		}
		c.env = append(c.env, variable.Name+"="+variable.Value)
	}
	return c, nil
}

// musterAPI submits through the Go client.
type musterAPI struct {
	socket string
}

func (m musterAPI) submitSingly(ctx context.Context, maxJobs int, maxTime time.Duration) (int, time.Duration, error) {
	api, err := client.Open(ctx, client.Config{Socket: m.socket})
	if err != nil {
		return 0, 0, err
	}
	defer api.Close()
	// The connection is opened before the clock starts, as Slurm's library is initialised before it.
	if _, err := api.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Page: &apiv1.Page{Size: 1}}); err != nil {
		return 0, 0, err
	}
	var started, acknowledged atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	begin := time.Now()
	for range musterCallers {
		group.Go(func() error {
			for time.Since(begin) < maxTime && started.Add(1) <= int64(maxJobs) {
				if err := submitHeldJobs(ctx, api, 1); err != nil {
					return err
				}
				acknowledged.Add(1)
			}
			return nil
		})
	}
	err = group.Wait()
	return int(acknowledged.Load()), time.Since(begin), err
}

func (m musterAPI) submitBulk(ctx context.Context, jobs int) error {
	api, err := client.Open(ctx, client.Config{Socket: m.socket})
	if err != nil {
		return err
	}
	defer api.Close()
	for left := jobs; left > 0; left -= bulkJobsPerCall {
		if err := submitHeldJobs(ctx, api, min(left, bulkJobsPerCall)); err != nil {
			return err
		}
	}
	return nil
}

// submitHeldJobs submits jobs like those of libslurm/submit.c in one call.
func submitHeldJobs(ctx context.Context, api *client.Client, jobs int) error {
	request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID()}
	for range jobs {
		request.Jobs = append(request.Jobs, &apiv1.JobSubmission{
			Script: []byte("#!/bin/sh\nexec true\n"),
			Spec: &apiv1.JobSpec{
				Name: "bench", Kind: apiv1.JobKind_JOB_KIND_BATCH, Hold: true,
				WorkDir: "/tmp", StdoutPath: "/dev/null", TimeLimitS: 3600,
				Resources: &apiv1.ResourceRequest{NodesMin: 1, Ntasks: 1, CpusPerTask: 1},
			},
		})
	}
	response, err := api.Jobs().SubmitJobs(ctx, request)
	if err != nil {
		return fmt.Errorf("submit: %w", err)
	}
	for _, result := range response.Results {
		if result.Refusal != nil {
			return fmt.Errorf("submit: %s", result.Refusal.Sentence)
		}
	}
	return nil
}
