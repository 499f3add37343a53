package session

import (
	"context"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"syscall"

	"github.com/muster-hpc/muster/cmd/internal/firstgc"
	"github.com/muster-hpc/muster/cmd/internal/job/submission"
	"github.com/muster-hpc/muster/ops/deploy/slurmnames"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/rpc/agentsocket"
	"github.com/muster-hpc/muster/rpc/requestid"
)

// Command runs one command and returns its exit code.
type Command func(context.Context, *Session) int

// Names are all commands, sorted.
var Names = slurmnames.List()

// patient are the programs that bring something to its end: scripts and people that called one of them are better served by its
// waiting for a controller. Others show a picture, and say soon that there is none.
var patient = []string{"srun", "sbatch", "salloc", "sattach", "sbcast", "scancel"}

// SplitCommandLine finds the command's name in the program's name or, failing that, in the first argument.
func SplitCommandLine(args []string) (name string, rest []string) {
	if len(args) == 0 {
		return "", nil
	}
	name, rest = filepath.Base(args[0]), args[1:]
	if !slices.Contains(Names, name) && len(rest) > 0 {
		return rest[0], rest[1:]
	}
	return name, rest
}

// Run runs a command in the session of this process. The patience that dial is given is that of client.Config.
func Run(command Command, program string, args []string, dial func(ctx context.Context, patient bool) (Cluster, error)) int {
	if slices.Contains(patient, program) { // These hold little, however long they run.
		debug.SetGCPercent(firstgc.Percent)
	} else {
		firstgc.Postpone()
	}
	clustertime.Inherit(agentsocket.DefaultPath())
	dir, err := os.Getwd()
	if err != nil {
		dir = "/"
	}
	host, err := os.Hostname()
	if err != nil {
		host = "localhost"
	}
	return command(context.Background(), &Session{
		Program:   program,
		Args:      args,
		Stdin:     os.Stdin,
		Stdout:    os.Stdout,
		Stderr:    os.Stderr,
		Environ:   os.Environ(),
		Dir:       dir,
		Host:      host,
		Umask:     Umask(),
		UID:       uint32(os.Getuid()),
		GID:       uint32(os.Getgid()),
		Now:       clustertime.Now,
		RequestID: requestid.New,
		Signals:   signals,
		Mounts:    submission.Mounts,
		Dial:      func(ctx context.Context) (Cluster, error) { return dial(ctx, slices.Contains(patient, program)) },
	})
}

// Umask reads the mask by changing it back and forth, which is safe only while nothing creates files.
func Umask() uint32 {
	mask := syscall.Umask(0o077)
	syscall.Umask(mask)
	return uint32(mask)
}
