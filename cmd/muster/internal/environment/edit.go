package environment

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/ops/host/nss"
	"github.com/muster-hpc/muster/rpc/agentsocket"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	editJobName = "muster-env-edit"
	// unfinishedPrefix begins the name of the directory to which an edit saves.
	unfinishedPrefix = "unfinished-"
	// abandonedAfter is the age at which such a directory counts as left by a killed edit. The lock does not prove that, because on
	// some file systems it holds on one machine only.
	abandonedAfter = 7 * 24 * time.Hour
)

// anyShell runs bash where the image has it.
var anyShell = []string{"/bin/sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"}

type edit struct {
	app     *cli.App
	message string
	srun    []string
}

func editCommand(a *cli.App) *cobra.Command {
	e := &edit{app: a}
	c := &cobra.Command{
		Use: "edit PARTITION [-- COMMAND...]", Short: "Change the image in a root shell, and save a new version", Args: cli.AtLeastOne("a partition"),
		Long: `Run a shell, or COMMAND, as root in the partition's image on one of its nodes. If it exits with 0, the result becomes the
version that new jobs get. Admins only.`,
		Example: "  muster env edit gpu\n  muster env edit gpu -- sh -c 'apt-get update && apt-get install -y htop'",
		RunE: a.Connected(func(ctx context.Context, api *client.Client, args []string) error {
			if len(args) == 1 && !term.IsTerminal(int(os.Stdin.Fd())) {
				return cli.Usagef("there is no terminal for a shell; give a command after --, such as `sh` for a script on standard input")
			}
			return withLock(ctx, api, args[0], func(s store) error { return e.run(ctx, api, s, args[1:]) })
		}),
	}
	c.Flags().StringVarP(&e.message, "message", "m", "", "`text` for the list of versions (default: the command)")
	c.Flags().StringArrayVar(&e.srun, "srun", nil, "further `option` of srun, such as --srun=--mem=8G; may be repeated")
	return c
}

func (e *edit) run(ctx context.Context, api *client.Client, s store, command []string) error {
	dir, err := os.MkdirTemp(s.dir(), unfinishedPrefix)
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	shareDir(dir) // If this command is killed, any admin can prune it.
	saved := filepath.Join(dir, "image.sqsh")
	isTyped := len(command) == 0
	failure := e.runStep(ctx, s, saved, command)
	// A change of the directory ends what an NFS client has cached of it, such as that the image is missing.
	_ = os.Mkdir(filepath.Join(dir, "ended"), 0o700)
	// A shell exits with the code of its last command, which says little about the work before it.
	if _, err := os.Stat(saved); err != nil || ctx.Err() != nil || failure != nil && !isTyped {
		return fmt.Errorf("the edit failed, and nothing has changed: %w", cmp.Or(failure, err, ctx.Err()))
	}
	note := version{Base: s.EnvironmentVersion, Time: time.Now(), User: strconv.Itoa(os.Getuid()), Message: cmp.Or(e.message, strings.Join(command, " "))}
	if me, err := nss.System.UserByID(uint32(os.Getuid())); err == nil {
		note.User = me.Name
	}
	number, err := s.add(saved, note)
	if err != nil {
		return fmt.Errorf("store the version: %w", err)
	}
	if failure == nil {
		failure = s.moveTo(ctx, api, number, false)
	}
	if failure != nil {
		return fmt.Errorf("version %d is saved, but not in use: %s; to use it, run `muster env rollback %s %[1]d`", number, errdetail.Sentence(failure), s.Name)
	}
	fmt.Fprintf(e.app.Out, "New jobs of partition %s get version %d.\n", s.Name, number)
	return nil
}

func (e *edit) runStep(ctx context.Context, s store, saved string, command []string) error {
	program, err := cli.SiblingPath("muster-srun")
	if err != nil {
		return err
	}
	options := []string{"--job-name=" + editJobName, "--partition=" + s.Name, "--nodes=1", "--ntasks=1", "--chdir=/", "--container-workdir=/",
		"--container-remap-root", "--container-writable", "--no-container-mount-home"}
	if s.ContainerMounts != "" {
		options = append(options, "--container-mounts="+s.ContainerMounts)
	}
	if len(command) == 0 {
		options, command = append(options, "--pty"), anyShell
	}
	own := []string{"--container-image=" + s.image(s.EnvironmentVersion), "--container-save=" + saved, "--"}
	srun := exec.CommandContext(ctx, program, slices.Concat(options, e.srun, own, command)...)
	srun.Args[0], srun.Env = "srun", environmentFor(e.app)
	srun.Stdin, srun.Stdout, srun.Stderr = e.app.In, e.app.Out, e.app.ErrOut
	srun.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	srun.Cancel = func() error { return srun.Process.Signal(syscall.SIGTERM) }
	err = srun.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return fmt.Errorf("it ended with %s", exit)
	}
	return err
}

// environmentFor names the agent's socket, which a container could not find by itself.
func environmentFor(a *cli.App) []string {
	socket := cmp.Or(a.Socket, os.Getenv(client.SocketVariable), agentsocket.DefaultPath())
	others := slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, client.SocketVariable+"=") })
	return append(others, client.SocketVariable+"="+socket)
}
