package slurmpeer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// ErrMissing is wrapped by the errors that name something to install or a privilege to obtain.
var ErrMissing = errors.New("missing for the comparison with Slurm")

// Daemons are the programs that every cluster runs.
var Daemons = []string{"slurmctld", "slurmd", "munged"}

// AccountingPrograms are the further programs that Config.Accounting needs.
var AccountingPrograms = []string{"slurmdbd", "mariadbd", "mariadb-install-db"}

// Programs maps the names of commands and daemons to their files.
type Programs map[string]string

// FindPrograms looks for programs in a list of directories, and refuses Muster's commands of the same names.
func FindPrograms(path string, names []string) (Programs, error) {
	programs := Programs{}
	var missing []string
	for _, name := range names {
		program := FindProgram(path, name)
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

// CheckPrivileges returns an error unless this process may start a cluster.
func CheckPrivileges(ctx context.Context) error {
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

// FindProgram returns the first executable of that name in a list of directories, or "".
func FindProgram(path, name string) string {
	for _, dir := range filepath.SplitList(path) {
		program, err := filepath.Abs(filepath.Join(dir, name))
		if err != nil {
			continue
		}
		info, err := os.Stat(program)
		if err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0 {
			return program
		}
	}
	return ""
}
