package personal

import (
	"crypto/sha256"
	_ "embed" // for hook.sh
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmlinks"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/proto/textfmt"
)

// These files are beside the cluster's commands. hook.sh names them too.
const shellHookFile, refusalFile = "muster-hook.sh", "slurm.conf"

//go:embed hook.sh
var shellHook string

// refusal is the jobs' slurm.conf. A command of Slurm quotes it as a syntax error and exits, instead of acting on a Slurm job
// with the id of a Muster job.
const refusal = "muster start: this is Slurm's own command, which cannot reach a job of Muster. " +
	"Call it by its name alone, with the directory of this file first in PATH\n"

// commandsDir is the run directory's bin. If PATH or BASH_ENV cannot hold that path, it is a link in the home directory.
func (d runDir) commandsDir() string {
	if !strings.ContainsAny(string(d), ":$`\\\"'\n") {
		return d.path("bin")
	}
	return filepath.Join(os.Getenv("HOME"), ".cache", "muster", fmt.Sprintf("bin-%.8x", sha256.Sum256([]byte(d))))
}

// installCommands writes the cluster's commands, and the files that keep scripts from calling Slurm's instead.
func (d runDir) installCommands(binDir string) error {
	if err := slurmlinks.Create(d.path("bin"), binDir, true); err != nil {
		return err
	}
	if alias := d.commandsDir(); alias != d.path("bin") {
		if err := errors.Join(os.MkdirAll(filepath.Dir(alias), 0o700), relink(d.path("bin"), alias)); err != nil {
			return fmt.Errorf("PATH cannot hold %q, and a link to it failed: %w; choose a plainer --dir", d, err)
		}
	}
	slurmDirs := []string{"/usr/bin", "/bin"}
	if srun, err := findSlurmProgram("srun"); err == nil && !slices.Contains(slurmDirs, filepath.Dir(srun)) {
		slurmDirs = append(slurmDirs, filepath.Dir(srun))
	}
	for i, dir := range slurmDirs {
		slurmDirs[i] = textfmt.ShellQuote(dir)
	}
	hook := strings.NewReplacer("@COMMANDS@", textfmt.ShellQuote(d.commandsDir()), "@NAMES@", strings.Join(slurmlinks.Names, " "),
		"@SLURM_DIRS@", strings.Join(slurmDirs, " ")).Replace(shellHook)
	return errors.Join(
		relink(filepath.Join(binDir, "muster"), d.path("bin", "muster")),
		atomicfile.WriteDurable(d.path("bin", shellHookFile), []byte(hook), 0o600),
		atomicfile.WriteDurable(d.path("bin", refusalFile), []byte(refusal), 0o600),
	)
}

func relink(target, link string) error {
	_ = os.Remove(link) // If a file is left there, Symlink says so.
	return os.Symlink(target, link)
}
