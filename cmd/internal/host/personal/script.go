package personal

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/sbatch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// siteOptions undo the directives that name things of the Slurm site. They have had their effect on the allocation, or can have none.
var siteOptions = []string{"--partition=", "--account=", "--qos=", "--reservation=", "--constraint=", "--nodelist=", "--exclude=", "--licenses=",
	"--dependency=", "--clusters=all"}

// noScript stands for the standard input, from which sbatch would read a script that is not named or not there.
type noScript struct{}

func (noScript) Read([]byte) (int, error) { return 0, errNoScript }

var errNoScript = errors.New("the script cannot be found; give the options and then its path")

// describeScript finds mistakes before anything is started. It returns nil without arguments.
func describeScript(args []string) (*apiv1.JobSpec, error) {
	if len(args) == 0 {
		return nil, nil
	}
	dir, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	spec, err := sbatch.Spec(&session.Session{
		Program: "sbatch", Args: slices.Concat(siteOptions, args), Stdin: noScript{}, Stdout: os.Stdout, Stderr: os.Stderr,
		Environ: environmentWithout(isOuterVariable), Dir: dir, UID: uint32(os.Getuid()), GID: uint32(os.Getgid()), Now: time.Now,
	})
	if err != nil && strings.Contains(err.Error(), errNoScript.Error()) {
		return nil, fmt.Errorf("%w, not `%s`", errNoScript, strings.Join(args, " "))
	}
	return spec, err
}
