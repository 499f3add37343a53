package sidebyside

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/muster-bench/slurmpeer"
)

// systemPath has the directories into which Debian installs programs.
const systemPath = "/usr/bin:/bin:/usr/sbin:/sbin"

// slurm is the contender Slurm.
type slurm struct {
	programs slurmpeer.Programs
	version  string
	// submitter is the compiled client of the C library; empty if no row needs it.
	submitter string
}

// prepareSlurm finds Slurm's programs, checks the privileges, and compiles the API client into dir if it is needed.
func prepareSlurm(ctx context.Context, path, dir string, needsAPIClient bool) (s *slurm, err error) {
	s = &slurm{}
	if s.programs, err = findSlurmPrograms(path); err != nil {
		return nil, err
	}
	if err := slurmpeer.CheckPrivileges(ctx); err != nil {
		return nil, err
	}
	// Unlike the commands, slurmd prints its version without a configuration.
	version, err := exec.CommandContext(ctx, s.programs["slurmd"], "-V").Output()
	if err != nil {
		return nil, fmt.Errorf("%s -V: %w", s.programs["slurmd"], err)
	}
	_, s.version, _ = strings.Cut(strings.TrimSpace(string(version)), " ")
	if needsAPIClient {
		if s.submitter, err = compileSubmitter(ctx, dir); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func findSlurmPrograms(path string) (slurmpeer.Programs, error) {
	return slurmpeer.FindPrograms(path, slices.Concat(commandNames, slurmpeer.Daemons))
}
