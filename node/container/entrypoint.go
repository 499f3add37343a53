package container

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/container/taskenv"
	"github.com/muster-hpc/muster/node/run/supervise/stage"
)

// reportFD is the file to which Report writes. It is the first descriptor that a stage leaves open.
const reportFD = stage.NamespaceFD + 1

// shellVariables describe the entrypoint's own process.
var shellVariables = []string{"_", "PWD", "OLDPWD", "SHLVL", "SLURM_TASK_PID"}

// runEntrypoint runs an entrypoint once, with Report as its command, and gives the container the environment and the working
// directory that the command got.
func (s *session) runEntrypoint(running *instance, entrypoint []string) error {
	var files []*os.File
	for _, name := range []string{"plan", "status", "report", "log"} {
		file, err := os.Create(filepath.Join(s.dir, "entrypoint."+name))
		if err != nil {
			return err
		}
		defer file.Close()
		files = append(files, file)
	}
	planFile, status, report, log := files[0], files[1], files[2], files[3]

	containerEnv := taskenv.FromBytes(running.Env)
	plan := &stage.Plan{
		Parent: os.Getpid(), Dir: s.workDir(running), Program: entrypoint[0], SearchPath: true,
		Args: append(slices.Clone(entrypoint), programPath, ReportCommand), Env: s.environment(containerEnv, s.workDir(running)),
	}
	if _, err := planFile.WriteAt(plan.Encode(), 0); err != nil {
		return err
	}
	args := append(s.enterCommand(running.Tasks), programPath, stage.Name)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.ExtraFiles = []*os.File{planFile, status, nil, report}
	cmd.Stdout, cmd.Stderr = log, log
	if s.options.GetEntrypointLog() {
		cmd.Stdout, cmd.Stderr = s.messages, s.messages
	}
	runErr := cmd.Run()
	if _, failure, _ := stage.DecodeStatus(readFromStart(status)); failure != nil {
		return fmt.Errorf("the entrypoint %s cannot be started in %s: %s(): %w", entrypoint[0], plan.Dir, failure.Call, unix.Errno(failure.Errno))
	}
	workDir, env, hasReported := strings.Cut(string(readFromStart(report)), "\x00")
	if !hasReported && runErr == nil {
		runErr = errors.New(`it did not execute its arguments; end it with exec "$@", or use --no-container-entrypoint`)
	}
	if runErr != nil && s.options.GetEntrypointLog() {
		return fmt.Errorf("the entrypoint failed: %w", runErr)
	}
	if runErr != nil {
		return fmt.Errorf("the entrypoint failed: %w (%s)", runErr, lastOutput(log))
	}
	running.Env = taskenv.ToBytes(applyChanges(containerEnv, plan.Env, strings.Split(env, "\x00")))
	if s.options.GetWorkDir() == "" {
		running.WorkDir = workDir
	}
	return nil
}

// applyChanges returns a container's variables with what the entrypoint changed between before and after. The rest of after is the
// first task's, and must not reach the others.
func applyChanges(containerEnv, before, after []string) []string {
	left := taskenv.Parse(after)
	env := slices.DeleteFunc(containerEnv, func(entry string) bool {
		name, _, _ := strings.Cut(entry, "=")
		return !left.Has(name)
	})
	return append(env, changedVariables(before, after)...)
}

func changedVariables(before, after []string) (env []string) {
	given := taskenv.Parse(before)
	for _, entry := range after {
		name, value, _ := strings.Cut(entry, "=")
		isChanged := !given.Has(name) || given.Get(name) != value
		if isChanged && !slices.Contains(shellVariables, name) {
			env = append(env, entry)
		}
	}
	return env
}

// maxReportBytes is more than Linux passes to a program by default.
const maxReportBytes = 4 << 20

func readFromStart(file *os.File) []byte {
	data, _ := io.ReadAll(io.NewSectionReader(file, 0, maxReportBytes)) // The caller treats missing content as a failure.
	return data
}

// Report writes its working directory and environment, separated by zero bytes, for runEntrypoint.
func Report([]string) error {
	dir, err := unix.Getwd()
	if err != nil {
		return err
	}
	report := strings.Join(append([]string{dir}, os.Environ()...), "\x00")
	if _, err := os.NewFile(reportFD, "report").WriteString(report); err != nil {
		return fmt.Errorf("the entrypoint must leave descriptor %d open: %w", reportFD, err)
	}
	return nil
}
