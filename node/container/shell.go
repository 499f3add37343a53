package container

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/muster-hpc/muster/node/image"
	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/node/run/container/named"
	"github.com/muster-hpc/muster/node/run/container/oci"
	"github.com/muster-hpc/muster/node/run/container/taskenv"
	"github.com/muster-hpc/muster/ops/host/filelock"
	"github.com/muster-hpc/muster/ops/host/nss"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// Shell runs a command in a container outside any job, for `muster env shell`. args are the container's options as JSON, and the command.
// MUSTER_AGENT_SOCKET must be set.
// The command's failure is an *exec.ExitError.
func Shell(args []string) error {
	options := new(apiv1.Container)
	if len(args) < 2 || protojson.Unmarshal([]byte(args[0]), options) != nil {
		return errors.New("use `muster env shell`")
	}
	s := &session{options: options, jobEnv: os.Environ(), messages: os.Stderr}
	cache, err := lockShellCache()
	if err != nil {
		return err
	}
	s.held = append(s.held, cache)
	if s.dir, err = os.MkdirTemp(cache.Name(), "shell-"); err != nil {
		return err
	}
	defer func() {
		s.close()
		_ = named.RemoveTree(cache.Name(), filepath.Base(s.dir)) // It holds nothing of the user's.
	}()
	if s.plan, err = planShell(options, cache.Name()); err != nil {
		return err
	}
	running, err := s.open()
	if err = cmp.Or(err, filelock.Lock(cache, unix.LOCK_UN)); err != nil {
		return err
	}
	enter := slices.Concat(s.enterCommand(running.Tasks), []string{"/bin/sh", "-c", `cd "$0"; exec "$@"`, s.workDir(running)}, args[1:])
	command := exec.Command(enter[0], enter[1:]...)
	command.Env, command.Dir = s.environment(taskenv.FromBytes(running.Env), s.workDir(running)), "/"
	command.Stdin, command.Stdout, command.Stderr = os.Stdin, os.Stdout, os.Stderr
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM)
	if err := command.Start(); err != nil {
		return err
	}
	go func() { // It ends with the process. The terminal sends the other signals to the command itself.
		for received := range signals {
			if received == syscall.SIGHUP || received == syscall.SIGTERM {
				_ = command.Process.Signal(received) // It may have exited.
			}
		}
	}()
	return command.Wait()
}

// lockShellCache opens the user's directory on the host's own disk: an overlay cannot write to NFS.
func lockShellCache() (*os.File, error) {
	path := filepath.Join(cmp.Or(os.Getenv("MUSTER_ENV_CACHE"), "/var/tmp"), fmt.Sprint("muster-env-", os.Getuid()))
	_ = os.MkdirAll(path, 0o700) // Opening it shows a failure.
	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	var status unix.Stat_t
	if err == nil && (unix.Fstat(int(dir.Fd()), &status) != nil || int(status.Uid) != os.Getuid() || status.Mode&0o077 != 0) {
		err = errors.Join(fmt.Errorf("%s is not yours alone", path), dir.Close())
	}
	if err != nil {
		return nil, fmt.Errorf("%w; set MUSTER_ENV_CACHE to another directory on a local disk", err)
	}
	return dir, filelock.Lock(dir, unix.LOCK_EX)
}

func planShell(options *apiv1.Container, cache string) (*supervisorv1.ContainerPlan, error) {
	runtime, noRuntime := oci.FindRuntime("")
	program, err := os.Executable()
	if err := cmp.Or(noRuntime, err); err != nil {
		return nil, fmt.Errorf("this host cannot run containers: %w", err)
	}
	fetched, err := image.FetchLocally(context.Background(), options.Image, cache, os.Stderr, removeUnused)
	if err != nil {
		return nil, fmt.Errorf("image %s: %w", options.Image, err)
	}
	plan := &supervisorv1.ContainerPlan{
		Options: options, Program: program, Runtime: runtime, User: os.Getenv("USER"), Home: os.Getenv("HOME"), Commands: filepath.Dir(program),
		Image:         imagespec.Plan(options.Image, fetched.Root, fetched.Config.Expand(os.Environ())),
		ReadOnlyPaths: []string{filepath.Dir(os.Getenv("MUSTER_AGENT_SOCKET"))},
	}
	if me, err := nss.System.UserByID(uint32(os.Getuid())); err == nil {
		plan.User, plan.Home = me.Name, cmp.Or(plan.Home, me.Home)
	}
	return plan, nil
}

func removeUnused(images string) error {
	entries, err := os.ReadDir(images)
	for _, entry := range entries {
		if root, missing := os.Open(filepath.Join(images, entry.Name(), imagespec.RootName)); missing == nil {
			isUsed := filelock.Lock(root, unix.LOCK_EX|unix.LOCK_NB) != nil
			if root.Close(); isUsed {
				continue
			}
		}
		_ = os.Remove(filepath.Join(images, entry.Name(), image.RecordFile)) // An unfinished one has none.
		err = errors.Join(err, named.RemoveTree(images, entry.Name()))
	}
	return err
}
