package container

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/image/rootfs"
	"github.com/muster-hpc/muster/node/image/squashfs"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/container/oci"
	"github.com/muster-hpc/muster/node/run/container/taskenv"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// Subcommands of muster-container that this package executes.
const (
	MountCommand    = "mount"
	InitCommand     = "init"
	HoldCommand     = "hold"
	AnnounceCommand = "announce"
	ReportCommand   = "report"
	SaveCommand     = "save"
	TrialCommand    = "trial"
	ProfileCommand  = "apparmor"
)

// session is one step's use of a container.
type session struct {
	plan    *supervisorv1.ContainerPlan
	options *apiv1.Container
	// dir is for this step's files. The agent removes it.
	dir    string
	jobEnv []string
	// messages is the standard error of the first task.
	messages io.Writer
	nsenter  string
	// held are namespaces and locks, which last as long as they are open.
	held []io.Closer
}

// instance is a running container. Another step joins it through this record.
type instance struct {
	// Tasks are the namespaces of the tasks. Runtime are the ones in which the overlay is mounted at Root, with nothing on top of it.
	// There are none of those if Root is a copy of the image.
	Tasks   []namespace `json:"tasks"`
	Runtime []namespace `json:"runtime"`
	Root    string      `json:"root"`
	Env     [][]byte    `json:"env"`
	// WorkDir is the default working directory.
	WorkDir string `json:"work_dir"`
	// CompileCache is that of the job that started the container, if it has one.
	CompileCache string `json:"compile_cache,omitempty"`
}

// Run makes or joins a container, and keeps it until the supervisor releases it.
func Run([]string) error {
	// Signals to all processes of the step are meant for the tasks. Go survives the others already.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGABRT, syscall.SIGTERM)
	data, err := io.ReadAll(os.Stdin)
	if err != nil {
		return fmt.Errorf("reading the supervisor's request: %w", err)
	}
	request := new(supervisorv1.ContainerRequest)
	if err := proto.Unmarshal(data, request); err != nil {
		return fmt.Errorf("decoding the supervisor's request: %w", err)
	}
	s := &session{
		plan: request.GetPlan(), options: request.GetPlan().GetOptions(), dir: request.GetDir(),
		jobEnv: taskenv.FromBytes(request.GetEnv()), messages: os.Stderr,
	}
	defer s.close()

	supervisor := os.Stdout
	running, err := s.open()
	if err != nil {
		return run.WriteFrame(supervisor, &supervisorv1.ContainerReady{Error: validText(err.Error())})
	}
	s.holdCompileCache(running)
	err = run.WriteFrame(supervisor, &supervisorv1.ContainerReady{
		Enter: s.enterCommand(running.Tasks), WorkDir: validText(s.workDir(running)), Env: running.Env, Commands: commandsDir,
	})
	if err != nil {
		return fmt.Errorf("answering the supervisor: %w", err)
	}
	if n, _ := supervisor.Read(make([]byte, 1)); n == 0 {
		return nil
	}
	return s.save(running)
}

func (s *session) open() (*instance, error) {
	var err error
	if s.nsenter, err = oci.FindProgram("nsenter"); err != nil {
		return nil, err
	}
	if path := s.options.GetSavePath(); path != "" { // After the tasks, a failure would lose their work.
		if err := squashfs.CheckExport(path); err != nil {
			return nil, fmt.Errorf("--container-save=%s: %w", path, err)
		}
	}
	if s.options.GetName() != "" {
		return s.openNamed()
	}
	image := s.plan.GetImage()
	if err := s.holdImage(image); err != nil {
		return nil, err
	}
	return s.start(image, layer{dir: s.dir, lower: []string{image.GetRoot()}, isNew: true})
}

// start builds a container on a layer, and runs its entrypoint.
func (s *session) start(image *supervisorv1.ContainerImage, top layer) (*instance, error) {
	running := &instance{Root: top.root(), WorkDir: filepath.Join("/", image.GetWorkDir()), CompileCache: s.compileCache()}
	var err error
	runtime := s.siteRuntime(image, top)
	if runtime != nil {
		err = s.buildWithSiteRuntime(runtime, running, top)
	} else {
		err = s.buildWithOCIRuntime(image, running, top)
	}
	if err != nil {
		return nil, err
	}
	s.redirectTriton(running, image)
	if _, isApptainer := runtime.(apptainer); isSIF(image) && !isApptainer {
		if err := s.runEntrypoint(running, sifEnvCommand); err != nil {
			return nil, fmt.Errorf("running the image's scripts in %s: %w", sifEnvDir, err)
		}
	}
	if s.options.GetEntrypoint() && len(image.GetEntrypoint()) > 0 {
		return running, s.runEntrypoint(running, image.GetEntrypoint())
	}
	return running, nil
}

func (s *session) buildWithOCIRuntime(image *supervisorv1.ContainerImage, running *instance, top layer) error {
	env := s.imageEnv(image)
	devices, err := s.selectDevices(taskenv.Parse(s.environment(env, "")))
	if err != nil {
		return err
	}
	running.Env = taskenv.ToBytes(append(env, devices.env...))
	mounts, err := s.planMounts(image, devices)
	if err != nil {
		return err
	}
	if err := top.prepare(mounts, s.account()); err != nil {
		return fmt.Errorf("preparing the container's writable layer: %w", err)
	}
	return s.createNamespaces(running, top, s.runtimeSpec(top.root(), mounts, devices.hooks))
}

func (s *session) imageEnv(image *supervisorv1.ContainerImage) []string {
	env := append([]string(nil), image.GetEnv()...)
	if s.options.GetRemapRoot() {
		env = append(env, "HOME="+rootHome)
	}
	return env
}

// environment returns what the first task would get in a container that sets env.
func (s *session) environment(env []string, workDir string) []string {
	return taskenv.Container{Env: env, FromJob: s.options.GetEnv(), WorkDir: workDir, Commands: commandsDir}.Merge(s.jobEnv)
}

func (s *session) workDir(running *instance) string {
	return cmp.Or(s.options.GetWorkDir(), running.WorkDir)
}

// save exports the overlay, which has the image and the changes but none of the container's mounts.
func (s *session) save(running *instance) error {
	// Some files are unreadable to their owner, such as enroot's mount points. Only an OCI runtime's namespace
	// makes the user root.
	args := s.enterCommand(running.Runtime)
	if isCopy := len(running.Runtime) == 0; isCopy {
		if _, err := rootfs.Normalize(running.Root); err != nil {
			return err
		}
	} else if s.siteRuntime(nil, layer{}) != nil {
		args = append(args, s.remapCommand()...)
	}
	args = append(args, s.plan.GetProgram(), SaveCommand, running.Root, s.options.GetSavePath())
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stderr = s.messages
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("the container was not saved to %s: %w", s.options.GetSavePath(), err)
	}
	return nil
}

func (s *session) warnf(format string, args ...any) {
	fmt.Fprintf(s.messages, "muster-container: warning: "+format+"\n", args...)
}

func (s *session) close() {
	for _, held := range s.held {
		_ = held.Close()
	}
}

func validText(text string) string { return strings.ToValidUTF8(text, "?") }
