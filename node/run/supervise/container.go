package supervise

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/container/named"
	"github.com/muster-hpc/muster/node/run/container/taskenv"
	"github.com/muster-hpc/muster/node/run/supervise/stage"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// container is a container that some tasks share. Its keeper, "muster-container run", is a process of the step: it starts before the
// tasks, holds the container's namespaces, and exits when it is released after their end.
type container struct {
	plan *supervisorv1.ContainerPlan
	// tasks are indexes into supervisor.tasks.
	tasks []int
	// keeper has a process id from its start until it is reaped.
	keeper program
	// socket connects to the keeper; nil before its start and after its release.
	socket *os.File
	// isStarting is set while the tasks wait for the keeper's answer, ready.
	isStarting bool
	ready      *supervisorv1.ContainerReady
	isSaving   bool
}

// assignContainers connects the tasks with the containers of the plan.
func (s *supervisor) assignContainers() {
	for _, plan := range s.plan.GetContainers() {
		c := &container{plan: plan}
		for i, t := range s.tasks {
			if slices.Contains(plan.GetRanks(), t.plan.GetRank()) {
				t.container = c
				c.tasks = append(c.tasks, i)
			}
		}
		if len(c.tasks) > 0 {
			s.containers = append(s.containers, c)
		}
	}
}

// startContainers starts the keepers. The tasks of a container begin when its keeper has answered.
func (s *supervisor) startContainers() (stages []*staged) {
	for number, c := range s.containers {
		keeperStage, err := s.startKeeper(number, c)
		if err != nil {
			s.failContainer(c, fmt.Sprintf("%s cannot be started: %v", c.plan.GetProgram(), err))
			continue
		}
		if keeperStage != nil {
			keeperStage.aside = &c.keeper
			stages = append(stages, keeperStage)
		}
		c.isStarting = true
		socket := c.socket
		go func() {
			ready := new(supervisorv1.ContainerReady)
			if err := run.ReadFrame(socket, ready); err != nil {
				ready = nil
			}
			s.asides <- func() { s.takeKeeperAnswer(c, ready) }
		}()
	}
	return stages
}

// startKeeper executes a keeper as the user, in the cgroup and the mount namespace of the container's first task.
func (s *supervisor) startKeeper(number int, c *container) (*staged, error) {
	first := c.tasks[0]
	dir, err := filepath.Abs(filepath.Join(run.ContainersDir, strconv.Itoa(number)))
	if err != nil {
		return nil, err
	}
	if err := named.MakeUserDir(dir, s.plan.GetUid(), s.plan.GetGid()); err != nil {
		return nil, err
	}
	encoded, err := proto.Marshal(&supervisorv1.ContainerRequest{Plan: c.plan, Dir: dir, Env: taskenv.ToBytes(s.tasks[first].env)})
	if err != nil {
		return nil, err
	}
	request, err := memory(encoded)
	if err != nil {
		return nil, err
	}
	defer request.Close()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fds[1])
	if err := unix.SetNonblock(fds[0], true); err != nil {
		return nil, errors.Join(err, unix.Close(fds[0]))
	}
	c.socket = os.NewFile(uintptr(fds[0]), "container")

	// Nothing of the job's environment reaches the keeper's runtime, or decides which programs it finds.
	e := execution{
		program: c.plan.GetProgram(), args: []string{c.plan.GetProgram(), "run"},
		env:   []string{"PATH=" + os.Getenv("PATH"), "GOMAXPROCS=1", cookieVariable + "=" + s.plan.GetCookie()},
		stdin: int(request.Fd()), stdout: fds[1], stderr: s.ready.tasks[first].messages(),
	}
	keeperStage, pid, err := s.fork(s.tasks[first], first, e)
	c.keeper.pid = pid
	return keeperStage, err
}

// takeKeeperAnswer begins or fails the tasks of a container. ready is nil if the keeper exited without an answer.
func (s *supervisor) takeKeeperAnswer(c *container, ready *supervisorv1.ContainerReady) {
	if s.over() {
		return
	}
	c.isStarting, s.changed = false, true
	switch {
	case s.ending:
		for _, i := range c.tasks {
			s.tasks[i].end(&apiv1.TaskExit{Signal: uint32(unix.SIGTERM), EndedBySupervisor: true})
		}
	case c.keeper.failure != "":
		s.failContainer(c, fmt.Sprintf("%s cannot be started: %s", c.plan.GetProgram(), c.keeper.failure))
	case ready == nil:
		s.failContainer(c, "muster-container exited before the container was ready; it may have exceeded the step's memory limit")
	case ready.GetError() != "":
		s.failContainer(c, ready.GetError())
	case len(ready.GetEnter()) == 0:
		s.failContainer(c, "muster-container did not say how to enter the container; install the version that belongs to the agent")
	default:
		c.ready = ready
		s.beginTasks(c.tasks)
	}
	s.executedAll()
	s.judge()
}

func (s *supervisor) beginTasks(indexes []int) {
	unprotect(s.log)
	defer protect(s.log)
	var stages []*staged
	for _, i := range indexes {
		if taskStage := s.begin(i); taskStage != nil {
			stages = append(stages, taskStage)
		}
	}
	s.settleStages(stages)
}

func (s *supervisor) failContainer(c *container, cause string) {
	for _, i := range c.tasks {
		s.tasks[i].end(&apiv1.TaskExit{Code: 1, LaunchError: "container: " + cause})
	}
}

// wrapStage turns the plan of a task's stage into one that enters the container, and leaves the rest to a second stage inside.
func (c *container) wrapStage(outer *stage.Plan) {
	env := taskenv.Container{
		Env: taskenv.FromBytes(c.ready.GetEnv()), FromJob: c.plan.GetOptions().GetEnv(),
		WorkDir: c.ready.GetWorkDir(), Commands: c.ready.GetCommands(),
	}
	inner := &stage.Plan{
		Parent: outer.Parent, Limits: outer.Limits, Dir: c.ready.GetWorkDir(), Prints: outer.Prints, Lines: outer.Lines,
		Program: outer.Args[0], SearchPath: true, Args: outer.Args, Env: env.Merge(outer.Env),
	}
	outer.Inner = inner.Encode()
	outer.Program, outer.Args = c.ready.GetEnter()[0], c.ready.GetEnter()
	outer.Dir, outer.Env, outer.Limits, outer.Prints, outer.Lines = "/", nil, nil, nil, nil
}

// explainFailure adds to a launch error what is particular to containers. A nil container changes nothing.
func (c *container) explainFailure(exit *apiv1.TaskExit, failed *stage.Failure) *apiv1.TaskExit {
	switch cause := unix.Errno(failed.Errno); {
	case c == nil:
	case failed.Call == "chdir":
		exit.LaunchError = fmt.Sprintf("container: the working directory %s cannot be entered: %s; mount it with --container-mounts, "+
			"or change --container-workdir", c.ready.GetWorkDir(), errnoText(cause))
	case failed.Call == "execve" && cause == unix.ENOENT:
		exit.LaunchError += " (the program or its interpreter is not in the container)"
	}
	return exit
}

// releaseContainers lets the keepers of containers without tasks exit, after an export if the tasks ended by themselves.
func (s *supervisor) releaseContainers() {
	for _, c := range s.containers {
		isRunning := func(i int) bool { return s.tasks[i].exit == nil }
		if c.socket == nil || slices.ContainsFunc(c.tasks, isRunning) {
			continue
		}
		wasLaunched := s.tasks[c.tasks[0]].exit.GetLaunchError() == ""
		c.isSaving = c.plan.GetOptions().GetSavePath() != "" && wasLaunched && !s.ending
		if c.isSaving {
			if _, err := c.socket.Write([]byte{1}); err != nil || c.keeper.pid == 0 {
				s.failSave(c)
			}
		}
		c.closeSocket()
	}
}

func (c *container) closeSocket() {
	if c.socket != nil {
		_ = c.socket.Close()
		c.socket = nil
	}
}

// keeperEnded takes the end of a keeper; false if the process is none.
func (s *supervisor) keeperEnded(pid int, status unix.WaitStatus) bool {
	i := slices.IndexFunc(s.containers, func(c *container) bool { return c.keeper.pid == pid })
	if i < 0 {
		return false
	}
	c := s.containers[i]
	c.keeper.pid = 0
	if c.isSaving && (!status.Exited() || status.ExitStatus() != 0) {
		s.failSave(c)
	}
	return true
}

// failSave fails the step, because later steps rely on the file.
func (s *supervisor) failSave(c *container) {
	c.isSaving = false
	s.say(fmt.Sprintf("The container was not saved to %s.", c.plan.GetOptions().GetSavePath()))
	if first := s.tasks[c.tasks[0]]; !first.bad() {
		first.exit.Code = 1
	}
}

// isContainerStarting reports whether tasks wait for their container.
func (s *supervisor) isContainerStarting() bool {
	return slices.ContainsFunc(s.containers, func(c *container) bool { return c.isStarting })
}

// isContainerSaving reports whether a keeper exports its container. It has until the step's time limit.
func (s *supervisor) isContainerSaving() bool {
	return slices.ContainsFunc(s.containers, func(c *container) bool { return c.isSaving && c.keeper.pid != 0 })
}
