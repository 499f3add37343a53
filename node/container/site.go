package container

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/image/rootfs"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/container/oci"
	"github.com/muster-hpc/muster/node/run/container/taskenv"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// siteRuntime is a runtime that sites install for their users, and that brings its own GPU support.
type siteRuntime interface {
	// planMounts lists what the runtime does not mount by itself.
	planMounts() (mountList, error)
	// prepareRoot adds what the runtime needs to the root, at the path at which this process sees it.
	prepareRoot(root string, mounts mountList) error
	// command returns a command that executes its further arguments in a container, and variables for that command.
	command(root string, mounts mountList) (args, env []string, err error)
	// containerEnv returns the container's variables, given those that its first process has.
	containerEnv(reported []string) []string
}

// siteRuntime returns nil if the plan names an OCI runtime.
func (s *session) siteRuntime(image *supervisorv1.ContainerImage, top layer) siteRuntime {
	switch filepath.Base(s.plan.GetRuntime()) {
	case "enroot":
		return enroot{s, image}
	case "apptainer", "singularity":
		return apptainer{s, image, filepath.Join(top.dir, "tmpfs")}
	default:
		return nil
	}
}

// buildWithSiteRuntime has the runtime start Announce in a container, and holds the namespaces of that process, as Pyxis does.
func (s *session) buildWithSiteRuntime(runtime siteRuntime, running *instance, top layer) error {
	if _, err := oci.FindProgram(s.plan.GetRuntime()); err != nil {
		return err
	}
	mounts, err := runtime.planMounts()
	if err != nil {
		return err
	}
	root, cause := s.mountOverlay(running, top, mounts)
	if cause != nil {
		root, running.Root, running.Runtime = top.upper(), top.upper(), nil
		if err := s.copyImage(top, cause); err != nil {
			return err
		}
	}
	if err := runtime.prepareRoot(root, mounts); err != nil {
		return err
	}
	args, env, err := runtime.command(running.Root, mounts)
	if err != nil {
		return err
	}
	args = slices.Concat(s.enterCommand(running.Runtime), args, []string{programPath, AnnounceCommand})
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = append(s.runtimeEnv(), env...)
	err = s.awaitAnnouncement(cmd, func(first announcement) error {
		running.Tasks = namespacesOf(first.PID, s.options.GetUnshare())
		running.Env = taskenv.ToBytes(runtime.containerEnv(taskenv.FromBytes(first.Env)))
		return s.holdNamespaces(running)
	})
	if err != nil {
		return fmt.Errorf("%s did not start the container: %w", s.plan.GetRuntime(), err)
	}
	return nil
}

// mountOverlay mounts a layer in namespaces in which the user has their own ids, as the site's hooks expect.
// It returns a path that leads there from outside.
func (s *session) mountOverlay(running *instance, top layer, mounts mountList) (root string, err error) {
	if err := top.prepare(mounts, s.account()); err != nil {
		return "", err
	}
	resolved, err := filepath.EvalSymlinks(top.root()) // An absolute link would lead back into this process's namespace.
	if err != nil {
		return "", err
	}
	announcer := []string{s.plan.GetProgram(), AnnounceCommand}
	order, err := json.Marshal(mountOrder{Dir: top.dir, Lower: top.lower, Runtime: announcer})
	if err != nil {
		return "", err
	}
	cmd := commandInUserNamespace(MountCommand, string(order))
	cmd.SysProcAttr.UidMappings[0].ContainerID = os.Getuid()
	cmd.SysProcAttr.GidMappings[0].ContainerID = os.Getgid()
	// An overlay works on its layers with the rights of the process that mounted it.
	cmd.SysProcAttr.AmbientCaps = []uintptr{unix.CAP_SYS_ADMIN, unix.CAP_DAC_OVERRIDE, unix.CAP_FOWNER, unix.CAP_CHOWN}
	err = s.awaitAnnouncement(cmd, func(mounter announcement) error {
		dir, err := os.Open(fmt.Sprintf("/proc/%d/root%s", mounter.PID, resolved))
		if err != nil {
			return err
		}
		s.held = append(s.held, dir)
		root, running.Runtime = descriptorPath(dir), namespacesOf(mounter.PID, nil)
		return s.holdNamespaces(running)
	})
	return root, err
}

// copyImage makes a layer's upper directory a whole root, where an old kernel or AppArmor denies this program an overlay.
func (s *session) copyImage(top layer, cause error) error {
	if isRestarted := !top.isNew && len(top.lower) == 1; isRestarted {
		return nil
	}
	if !top.isNew { // The source is a named container, with enroot's unreadable mount points.
		if _, err := rootfs.Normalize(top.lower[0]); err != nil {
			return err
		}
	}
	s.warnf("the image is copied for this container; with --container-name, later steps reuse the copy (%v)", cause)
	output, err := exec.Command("/bin/cp", "-RPT", "--preserve=mode,timestamps,links", "--reflink=auto", top.lower[0], top.upper()).CombinedOutput()
	if err != nil {
		return fmt.Errorf("copying the image to %s: %w: %.500q", top.dir, err, output)
	}
	return nil
}

// runtimeEnv returns the job's variables, which the site's hooks read, without those that would break the runtime or
// overrule the options. With PMIx's, enroot's hook for Slurm would look for slurmd's directories.
func (s *session) runtimeEnv() []string {
	env := withoutPrefixes(s.jobEnv, "LD_", "BASH", "SHELLOPTS=", "APPTAINER", "SINGULARITY", "PMIX_")
	return append(env,
		"PATH="+strings.Join(s.runtimePath(), ":"), "HOME="+cmp.Or(s.plan.GetHome(), s.dir),
		run.CookieVariable+"="+os.Getenv(run.CookieVariable))
}

// runtimePath returns where the runtime finds its helpers and the driver's programs, which a module may have put in the
// job's PATH.
func (s *session) runtimePath() []string {
	path := filepath.Dir(s.plan.GetRuntime()) + ":" + subprocess.SystemPath + ":" + taskenv.Parse(s.jobEnv).Get("PATH")
	return slices.DeleteFunc(filepath.SplitList(path), func(dir string) bool { return !filepath.IsAbs(dir) })
}

func withoutPrefixes(env []string, prefixes ...string) []string {
	return slices.DeleteFunc(slices.Clone(env), func(entry string) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(entry, prefix) })
	})
}

// announcement describes the process of Announce.
type announcement struct {
	PID int      `json:"pid"`
	Env [][]byte `json:"env"`
}

// awaitAnnouncement runs a command that ends in Announce, and calls use while that process waits.
func (s *session) awaitAnnouncement(cmd *exec.Cmd, use func(announcement) error) error {
	log, err := os.Create(filepath.Join(s.dir, "runtime.log"))
	if err != nil {
		return err
	}
	defer log.Close()
	ours, theirs, err := newSocketPair()
	if err != nil {
		return err
	}
	defer ours.Close()
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = "/", theirs, log, log
	if err := errors.Join(cmd.Start(), theirs.Close()); err != nil {
		return err
	}
	var announced announcement
	err = json.NewDecoder(ours).Decode(&announced)
	if err != nil {
		ours.Close()
		status := cmd.Wait()
		return fmt.Errorf("%s (%v)", lastOutput(log), status)
	}
	err = use(announced)
	// At a normal end Apptainer would take the container's mounts apart. They vanish with the namespaces.
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	return err
}

// Announce describes its process, and waits until its namespaces have been opened. Its socket is standard input, because enroot
// closes all further descriptors.
func Announce([]string) error {
	if os.Args[0] == programPath {
		if err := linkSlurmCommands(); err != nil {
			return fmt.Errorf("linking the Slurm commands: %w", err)
		}
	}
	if err := json.NewEncoder(os.Stdin).Encode(announcement{PID: os.Getpid(), Env: taskenv.ToBytes(os.Environ())}); err != nil {
		return errInternalCommand
	}
	_, err := io.Copy(io.Discard, os.Stdin)
	return err
}

// remapCommand returns a command that executes its further arguments as root of a new user namespace.
func (s *session) remapCommand() []string {
	return []string{filepath.Join(filepath.Dir(s.nsenter), "unshare"), "--map-root-user"}
}

// unshareFlags returns the options for --container-unshare, which enroot and Apptainer spell alike.
func (s *session) unshareFlags() (flags []string) {
	for _, which := range s.options.GetUnshare() {
		flags = append(flags, "--"+unsharable[which].kind)
	}
	return flags
}

// plainFlags undoes the recursive forms of bindOptions, which only OCI runtimes know.
func plainFlags(options []string) []string {
	flags := slices.Clone(options)
	for _, restriction := range restrictions {
		if i := slices.Index(flags, "r"+restriction.flag); i >= 0 {
			flags[i] = restriction.flag
		}
	}
	return flags
}
