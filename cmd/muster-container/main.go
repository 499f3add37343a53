// Muster-container fetches container images and runs containers. The agent and the supervisor execute it, always as the job's user.
// It is a program of its own so that no other links a registry client.
package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"syscall"

	"github.com/muster-hpc/muster/node/container"
	"github.com/muster-hpc/muster/node/image"
	"github.com/muster-hpc/muster/ops/version"
)

type command struct {
	name, summary string
	// run gets the arguments after the command's name.
	run func(args []string) error
}

var commands = []command{
	{"resolve", "find the digest of an image", withRequest(image.Resolve)},
	{"fetch", "unpack an image into the node's cache", withRequest(image.Fetch)},
	{"run", "make the container of a step, and keep it while its tasks run", container.Run},
	{"shell", "run the command of `muster env shell` in a container", container.Shell},
	{container.MountCommand, "mount a container's root and execute the OCI runtime", container.Mount},
	{container.InitCommand, "create the namespaces of the tasks in a container", container.Init},
	{container.HoldCommand, "keep those namespaces until they are opened", container.Hold},
	{container.AnnounceCommand, "keep the namespaces of enroot or Apptainer until they are opened", container.Announce},
	{container.ReportCommand, "report the environment that an entrypoint made", container.Report},
	{container.SaveCommand, "export a container's root to a squashfs file", container.Save},
	{"check", "try whether an ordinary user can mount a container's root", container.Check},
	{container.TrialCommand, "make the mounts of that check", container.Trial},
	{container.ProfileCommand, "print the AppArmor profile that lets this program use user namespaces", container.PrintProfile},
}

// withRequest adapts a command that talks to the agent on standard input and output.
func withRequest(serve func(io.Reader, io.Writer) error) func([]string) error {
	return func(args []string) error {
		if len(args) > 0 {
			return fmt.Errorf("unexpected argument %q; the request is read from standard input", args[0])
		}
		return serve(os.Stdin, os.Stdout)
	}
}

func main() {
	name := ""
	if len(os.Args) > 1 {
		name = os.Args[1]
	}
	i := slices.IndexFunc(commands, func(c command) bool { return c.name == name })
	switch {
	case name == "--version":
		fmt.Println("muster-container", version.Version)
	case name == "--help" || name == "-h":
		printUsage(os.Stdout)
	case i < 0:
		printUsage(os.Stderr)
		os.Exit(2)
	default:
		err := commands[i].run(os.Args[2:])
		if exit, ok := err.(*exec.ExitError); ok && name == "shell" { // A wrapped one is of a helper program.
			if status := exit.Sys().(syscall.WaitStatus); status.Signaled() {
				os.Exit(128 + int(status.Signal()))
			}
			os.Exit(exit.ExitCode())
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "muster-container:", err)
			os.Exit(1)
		}
	}
}

func printUsage(w io.Writer) {
	fmt.Fprint(w, "Muster runs this program for jobs that use --container-image. Only check and apparmor are meant to be run by hand.\n\nCommands:\n")
	for _, c := range commands {
		fmt.Fprintf(w, "  %-8s %s\n", c.name, c.summary)
	}
}
