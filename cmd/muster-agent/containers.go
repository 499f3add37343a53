package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/config"
	"github.com/muster-hpc/muster/cmd/internal/daemon/daemonconfig"
	"github.com/muster-hpc/muster/node"
	"github.com/muster-hpc/muster/node/container/provision"
	"github.com/muster-hpc/muster/node/run/container/oci"
)

const (
	// noContainerRuntime as --container-runtime turns containers off.
	noContainerRuntime = "none"
	// The values of --container-scope are those of Pyxis's container_scope.
	globalScope, jobScope = "global", "job"
	// defaultFetchTimeout lets 20 GB arrive at 100 Mbit/s.
	defaultFetchTimeout = 30 * time.Minute
	// maxCacheMB keeps the size in bytes within 63 bits.
	maxCacheMB = 1 << 40
	// mountTimeout allows for a machine that is busy booting. The trial mount takes milliseconds.
	mountTimeout = time.Minute
)

// containerOptions are the flags about containers. They apply to every node of the process.
type containerOptions struct {
	runtime, scope, cacheParent, cacheSize string
	// setup lacks the programs and the cache directory.
	setup provision.Setup
	// programs looks for them once.
	programs func() (containerPrograms, error)
}

// containerPrograms are absolute paths.
type containerPrograms struct{ helper, runtime string }

func (o *containerOptions) addFlags(fs *flag.FlagSet) {
	fs.StringVar(&o.runtime, "container-runtime", os.Getenv("MUSTER_CONTAINER_RUNTIME"),
		"`program` for containers: crun, runc, enroot, apptainer, singularity or none (default: $MUSTER_CONTAINER_RUNTIME, or one that the node has)")
	fs.StringVar(&o.scope, "container-scope", globalScope, "`scope` of named containers: global keeps them for later jobs, job removes them with the job")
	fs.StringVar(&o.cacheParent, "image-cache", "", "local `directory` in which to create the cache of container images (default: --dir)")
	fs.StringVar(&o.cacheSize, "image-cache-size", "", "`size` of the image cache, for all users together (default 100G)")
	fs.DurationVar(&o.setup.FetchTimeout, "image-fetch-timeout", defaultFetchTimeout, "`time` within which a step must have its images")
	fs.Var((*daemonconfig.CommaList)(&o.setup.Registries.PlainHTTP), "plain-http-registries", "comma-separated `registries` that are reached without TLS")
	fs.StringVar(&o.setup.Registries.CAFile, "registry-ca", "", "`file` of certificates to trust for registries, besides the system's; all users must be able to read it")
	fs.Var((*daemonconfig.CommaList)(&o.setup.CDIDirs), "cdi-dirs", "comma-separated `directories` of CDI specifications (default: /etc/cdi,/var/run/cdi)")
	o.programs = sync.OnceValues(o.findPrograms)
}

func (o *containerOptions) check() error {
	if o.scope != globalScope && o.scope != jobScope {
		return fmt.Errorf("--container-scope is %q; it must be %s or %s", o.scope, globalScope, jobScope)
	}
	if o.setup.FetchTimeout < time.Second || o.setup.FetchTimeout > 24*time.Hour {
		return fmt.Errorf("--image-fetch-timeout is %v; it must be between 1s and 24h", o.setup.FetchTimeout)
	}
	for _, path := range append([]string{o.cacheParent, o.setup.Registries.CAFile}, o.setup.CDIDirs...) {
		if path != "" && !filepath.IsAbs(path) {
			return fmt.Errorf("%q is relative; --image-cache, --registry-ca and --cdi-dirs take absolute paths", path)
		}
	}
	if o.cacheSize == "" {
		return nil
	}
	mb, err := config.ParseMemory(o.cacheSize)
	if err != nil || mb == 0 || mb > maxCacheMB {
		return fmt.Errorf("--image-cache-size %q is not a size such as 500G", o.cacheSize)
	}
	o.setup.CacheBytes = int64(mb) << 20
	return nil
}

func (o *containerOptions) findPrograms() (containerPrograms, error) {
	if o.runtime == noContainerRuntime {
		return containerPrograms{}, errors.New("container-runtime is none")
	}
	self, err := os.Executable()
	if err != nil {
		return containerPrograms{}, err
	}
	helper, err := exec.LookPath(filepath.Join(filepath.Dir(self), "muster-container"))
	if err != nil {
		return containerPrograms{}, fmt.Errorf("install muster-container beside muster-agent: %w", err)
	}
	runtime, err := o.chooseRuntime(os.Geteuid() == 0, func(name string) (string, error) { return tryRuntime(helper, name) })
	return containerPrograms{helper: helper, runtime: runtime}, err
}

// anyOCIRuntime stands for crun, or else runc.
const anyOCIRuntime = ""

// siteRuntimes give a container the GPU driver without a CDI specification, which only an administrator can install.
var siteRuntimes = []string{"enroot", "apptainer", "singularity"}

// chooseRuntime returns the path of the best runtime that try accepts.
func (o *containerOptions) chooseRuntime(isRoot bool, try func(name string) (string, error)) (string, error) {
	if o.runtime != "" || isRoot {
		return try(o.runtime)
	}
	// enroot has the hooks that the site's Pyxis runs. An OCI runtime honours more options than Apptainer, if it can
	// provide GPUs.
	position := len(siteRuntimes)
	if o.hasCDISpecification() {
		position = 1
	}
	var ociErr error
	for _, name := range slices.Insert(slices.Clone(siteRuntimes), position, anyOCIRuntime) {
		path, err := try(name)
		if _, isFault := errors.AsType[*mountError](err); err == nil || isFault && name != anyOCIRuntime {
			return path, err
		}
		if name == anyOCIRuntime {
			ociErr = err
		}
	}
	return "", fmt.Errorf("none of %s is in PATH (load the site's module first), and %w", strings.Join(siteRuntimes, ", "), ociErr)
}

func (o *containerOptions) hasCDISpecification() bool {
	dirs := o.setup.CDIDirs
	if len(dirs) == 0 {
		dirs = []string{"/etc/cdi", "/var/run/cdi"}
	}
	return slices.ContainsFunc(dirs, func(dir string) bool {
		entries, _ := os.ReadDir(dir) // A directory that cannot be read provides nothing.
		return len(entries) > 0
	})
}

// tryRuntime returns the path of a runtime, or why the node cannot use it.
func tryRuntime(helper, name string) (string, error) {
	path, err := oci.FindRuntime(name)
	if err != nil {
		return "", err
	}
	err = oci.Check(name)
	isSiteRuntime := slices.Contains(siteRuntimes, filepath.Base(path))
	switch {
	case err != nil && isSiteRuntime:
		return "", &mountError{
			cause:  fmt.Sprintf("tasks cannot enter the containers of %s: %v", path, err),
			remedy: "ask an administrator, or have srun execute " + filepath.Base(path) + " itself instead of using --container-image",
		}
	case err != nil:
		return "", err
	case isSiteRuntime: // It does without an overlay.
		return path, nil
	default:
		return path, tryMount(helper)
	}
}

// mountError means that a node has the programs for containers, but that an ordinary user cannot mount one.
type mountError struct{ cause, remedy string }

func (e *mountError) Error() string { return e.cause + "; " + e.remedy }

// tryMount has muster-container make the attempt, because AppArmor decides by the program.
func tryMount(helper string) error {
	ctx, cancel := context.WithTimeout(context.Background(), mountTimeout)
	defer cancel()
	check := exec.CommandContext(ctx, helper, "check")
	check.Env, check.WaitDelay = []string{"GOMAXPROCS=1"}, time.Second
	output, err := check.CombinedOutput()
	if err == nil {
		return nil
	}
	cause, remedy, hasRemedy := strings.Cut(strings.TrimPrefix(strings.TrimSpace(string(output)), "muster-container: "), "; ")
	if !hasRemedy {
		cause, remedy = fmt.Sprintf("the trial mount ended with %v", err), fmt.Sprintf("correct what `%s check` reports", helper)
	}
	return &mountError{cause: cause, remedy: remedy + "; then restart the agent"}
}

// prepareContainers gives the agent what it needs for containers, and says in the node's spec whether it can run them.
func (o *containerOptions) prepareContainers(cfg *node.Config) {
	programs, err := o.programs()
	cfg.Spec.RunsContainers = new(err == nil)
	if err != nil {
		level := slog.LevelInfo // A site need not install a runtime.
		if _, isFault := errors.AsType[*mountError](err); isFault {
			level = slog.LevelWarn
		}
		cfg.Log.Log(context.Background(), level, "the node runs no containers", "node", cfg.Spec.GetName(), "cause", err)
		return
	}
	setup := o.setup
	setup.Program, setup.Runtime = programs.helper, programs.runtime
	setup.EndWithJob = o.scope == jobScope
	setup.CacheDir = filepath.Join(cfg.Dir, "images")
	if o.cacheParent != "" { // The cache removes every file of its directory that it does not know.
		setup.CacheDir = filepath.Join(o.cacheParent, "muster-images-"+cfg.Spec.GetName())
	}
	cfg.Containers = &setup
}

// containersVerb is the first argument of the command that muster doctor asks.
const containersVerb = "containers"

const containersUsage = `Usage: muster-agent containers [--config FILE] [options]

Print which runtime an agent with these options would run containers with, or what it lacks.
`

// runContainers is the whole process; it returns the exit code.
func runContainers(args []string, stdout, stderr io.Writer) int {
	if asksForHelp(args) {
		fmt.Fprint(stdout, containersUsage)
		return 0
	}
	opts := new(options)
	var err error
	if len(args) == 0 { // The defaults, without the options that only a running agent needs.
		opts.containers.addFlags(flag.NewFlagSet(containersVerb, flag.ContinueOnError))
	} else if opts, err = parse(args, io.Discard); err != nil {
		fmt.Fprintf(stderr, "muster-agent: %v\n", err)
		return 2
	}
	programs, err := opts.containers.programs()
	switch fault, isFault := errors.AsType[*mountError](err); {
	case isFault:
		fmt.Fprintf(stdout, "this node takes no container jobs: %s\nremedy: %s\n", fault.cause, fault.remedy)
	case err != nil:
		fmt.Fprintf(stdout, "this node takes no container jobs: %v\n", err)
	default:
		fmt.Fprintf(stdout, "containers run with %s\n", programs.runtime)
	}
	return 0
}
