package scontrol

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

func setsSize(a assignment) bool {
	return a.key == "numnodes" || a.key == "reqnodes" || a.key == "nodelist"
}

// resizeRequest reads NumNodes or NodeList for a running job.
func resizeRequest(job *apiv1.Job, keys []assignment) (*apiv1.UpdateJobRequest, error) {
	if len(keys) > 1 {
		return nil, fmt.Errorf("job %d is running, so only its size can change: give NumNodes or NodeList alone", job.GetId())
	}
	resize := &apiv1.JobResize{}
	var err error
	if keys[0].key == "nodelist" {
		resize.NodeList, err = value.Hosts(keys[0].text)
	} else if resize.NodesMin, resize.Nodes, err = value.NodeCount(keys[0].text); !strings.Contains(keys[0].text, "-") {
		resize.NodesMin = 0
	}
	return &apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Resize{Resize: resize}}, err
}

// writeResizeScripts leaves the files with which Slurm's users update a script's variables after its job has shrunk. An elastic job
// needs none, because it restarts.
func (c *call) writeResizeScripts(ctx context.Context, cluster session.Cluster, job *apiv1.Job) error {
	if job.GetSpec().GetRecovery().GetElastic() != nil {
		return nil
	}
	answer, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: job.GetId()})
	if err != nil {
		return c.explain(err)
	}
	var cpus []uint32
	for _, share := range answer.GetShares() {
		indexes, _ := notation.ExpandIndexes(share.GetCpus()) // The controllers write valid lists.
		cpus = append(cpus, uint32(len(indexes)))
	}
	status := answer.GetJob().GetStatus()
	nodes, count := status.GetNodeList(), fmt.Sprint(status.GetNumNodes())
	variables := [][2]string{
		{"SLURM_NODELIST", nodes}, {"SLURM_JOB_NODELIST", nodes}, {"SLURM_NNODES", count}, {"SLURM_JOB_NUM_NODES", count},
		{"SLURM_JOB_CPUS_PER_NODE", notation.FoldCounts(cpus)},
	}
	name := fmt.Sprintf("slurm_job_%d_resize", job.GetId())
	for _, shell := range []struct{ suffix, set, unset string }{{".sh", "export %s='%s'\n", "unset"}, {".csh", "setenv %s '%s'\n", "unsetenv"}} {
		var script strings.Builder
		for _, v := range variables {
			if fits := len(notation.OmitLongLists([]string{v[0] + "=" + v[1]})) > 0; fits {
				fmt.Fprintf(&script, shell.set, v[0], v[1])
			}
		}
		for _, stale := range []string{"SLURM_NPROCS", "SLURM_NTASKS", "SLURM_TASKS_PER_NODE"} {
			fmt.Fprintln(&script, shell.unset, stale)
		}
		if err := writeNewFile(filepath.Join(c.s.Dir, name+shell.suffix), script.String()); err != nil {
			c.s.Line("warning: job %d has shrunk, but %v", job.GetId(), err)
			return nil
		}
	}
	fmt.Fprintf(c.s.Stdout, "To update the job's variables in its script, run: . ./%[1]s.sh (in csh: source ./%[1]s.csh)\n", name)
	return nil
}

// writeNewFile follows no link at the path, because an operator may run the command in a shared directory.
func writeNewFile(path, text string) error {
	_ = os.Remove(path) // If that fails, so does the creation.
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o700)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Close())
}
