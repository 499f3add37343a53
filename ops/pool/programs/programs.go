package programs

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// Provider runs the programs of one pool.
type Provider struct {
	Pool        *apiv1.NodePool
	ClusterName string
	// Dir holds a private directory for each program that runs. It is created when needed.
	Dir string
	// Path has the directories of scontrol and muster, which are put first on the programs' PATH.
	Path []string
	// FindJob returns a job, or nil.
	FindJob func(id uint32) *apiv1.Job
	Log     *slog.Logger
}

// Start runs the resume program. Unlike Slurm, it takes an exit status other than 0 as a failure of the request.
func (p *Provider) Start(ctx context.Context, gang provider.Gang) error {
	var names []string
	var tokens strings.Builder
	for _, member := range gang.Members {
		names = append(names, member.Name)
		fmt.Fprintf(&tokens, "%s %s\n", member.Name, member.Token)
	}
	nodes := foldNames(names)
	resumeFile, err := encodeResumeFile(nodes, p.FindJob(gang.JobID))
	if err != nil {
		return err
	}
	return p.run(ctx, invocation{
		role: "resume", program: p.Pool.GetPrograms().GetResume(), nodes: nodes,
		variables: []string{"MUSTER_POOL_REQUEST=" + strconv.FormatUint(gang.Request, 10)},
		files: []inputFile{
			{variable: "SLURM_RESUME_FILE", name: "resume.json", content: resumeFile},
			{variable: "MUSTER_JOIN_TOKENS", name: "tokens", content: []byte(tokens.String())},
		},
	})
}

// Stop runs the suspend program.
func (p *Provider) Stop(ctx context.Context, machines []provider.Machine) error {
	return p.run(ctx, invocation{role: "suspend", program: p.Pool.GetPrograms().GetSuspend(), nodes: provider.HostList(machines)})
}

// ReportFailure runs the resume_fail program, if the pool has one.
func (p *Provider) ReportFailure(ctx context.Context, machines []provider.Machine) error {
	program := p.Pool.GetPrograms().GetResumeFail()
	if program == "" {
		return nil
	}
	return p.run(ctx, invocation{role: "resume_fail", program: program, nodes: provider.HostList(machines)})
}

func foldNames(names []string) string {
	notation.Sort(names)
	return notation.Fold(names)
}
