package sidebyside

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// systemPath has the directories into which Debian installs programs.
const systemPath = "/usr/bin:/bin:/usr/sbin:/sbin"

// DefaultSlurmPath is not the caller's PATH, where sbatch is likely to be Muster's.
const DefaultSlurmPath = "/usr/bin:/usr/sbin"

// ErrMissing is wrapped by the errors that name something to install or a privilege to obtain.
var ErrMissing = errors.New("missing for the comparison with Slurm")

// slurm is the contender Slurm.
type slurm struct {
	// programs maps the names of the commands and daemons to their files.
	programs map[string]string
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
	if err := checkPrivileges(ctx); err != nil {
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

func findSlurmPrograms(path string) (map[string]string, error) {
	programs := map[string]string{}
	var missing []string
	for _, name := range slices.Concat(commandNames, []string{"slurmctld", "slurmd", "munged"}) {
		program := findProgram(path, name)
		if program == "" {
			missing = append(missing, name)
			continue
		}
		if target, _ := filepath.EvalSymlinks(program); filepath.Base(target) == "muster-slurm" {
			return nil, fmt.Errorf("%w: Slurm's %s, because %s is Muster's; name Slurm's directories with --slurm-path",
				ErrMissing, name, program)
		}
		programs[name] = program
	}
	if len(missing) > 0 {
		return nil, fmt.Errorf("%w: %s (searched in %s); on Debian, run `apt-get install slurm-wlm munge libslurm-dev gcc`, "+
			"or name other directories with --slurm-path", ErrMissing, strings.Join(missing, ", "), path)
	}
	return programs, nil
}

func checkPrivileges(ctx context.Context) error {
	if os.Geteuid() != 0 {
		return fmt.Errorf("%w: root, which slurmd and its namespaces need; run the command with sudo", ErrMissing)
	}
	probe := exec.CommandContext(ctx, "/bin/sh", "-c", "mount -t proc proc /proc")
	probe.SysProcAttr = hostNamespaces()
	if output, err := probe.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: the right to create namespaces and to mount in them (%v %s); a container must be privileged",
			ErrMissing, err, strings.TrimSpace(string(output)))
	}
	return nil
}
