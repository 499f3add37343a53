package srun

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/cmd/internal/job/launch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/proto/filepattern"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// streams says what of the tasks' streams is on the terminal, and what in files that srun reads and writes: those that are one file
// for all tasks. Files of each task or node are the nodes' affair, unless their lines get labels.
type streams struct {
	stdin                  bool   // srun's stdin, or stdinFile, is sent
	stdinRank              int    // to this rank; negative: to all
	stdinFile              string // pattern
	stdoutFile, stderrFile string // patterns
	noStdout, noStderr     bool   // nobody reads them here
	onlyStdout, onlyStderr *uint32
	// differsByPart is set if a further part of the step names its own files. partStdout and partStderr have a pattern for each
	// further part; an empty one stands for the step's.
	differsByPart          bool
	partStdout, partStderr []string

	// replay repeats the input if the job restarts; nil before the first attempt, and if the job cannot restart.
	replay *launch.Replay
}

// target is where one stream goes.
type target struct {
	rank *uint32
	file string // pattern, absolute
	none bool
}

// readStreams reads --input, --output and --error: "all", "none", a rank, or a file.
func (r *run) readStreams() error {
	st := &r.streams
	st.stdinRank = -1
	if err := r.readStdin(); err != nil {
		return err
	}
	if r.spec.TaskOptions.GetPty() {
		return r.ptyStreams()
	}
	r.spec.TaskOptions.StdinAll = st.stdinRank < 0
	r.spec.TaskOptions.StdinRank = int32(st.stdinRank)
	out, err := r.streamOf(r.options, "output")
	if err != nil {
		return err
	}
	errs, err := r.streamOf(r.options, "error")
	if err != nil {
		return err
	}
	if !r.options.Has("error") {
		errs = out // stderr follows stdout
	}
	return r.direct(out, errs)
}

func (r *run) readStdin() error {
	st, spec := &r.streams, r.spec
	in, err := r.streamOf(r.options, "input")
	switch {
	case err != nil:
		return err
	case in.none:
		spec.StdinPath = os.DevNull
	case filepattern.IsPerTask(in.file):
		spec.StdinPath = in.file
	case in.file != "":
		st.stdin, st.stdinFile = true, in.file
		if !strings.Contains(in.file, "%") { // nothing to wait for
			if err := unix.Access(in.file, unix.R_OK); err != nil { // to open and close a named pipe would end its writer
				return refused("Could not open stdin file: open %s: %v", in.file, err)
			}
		}
	case in.rank != nil:
		st.stdin, st.stdinRank = true, int(*in.rank)
	case isNull(r.s.Stdin):
		spec.StdinPath = os.DevNull // there is nothing to send: tasks read the same from their own
	default:
		st.stdin = true
	}
	return nil
}

// direct decides who writes what tasks say.
func (r *run) direct(out, errs target) error {
	st, spec := &r.streams, r.spec
	passesThroughSrun := r.options.Has("label") || st.differsByPart
	isWrittenByNodes := func(pattern string) bool { return filepattern.IsPerTask(pattern) && !passesThroughSrun }
	byNodes := isWrittenByNodes(out.file)
	if byNodes && errs.file == "" && !errs.none {
		return refused("--error=%s is not supported yet when --output is a file of each task or node: name a file for --error too", r.options.Text("error"))
	}
	if out.none && errs.none {
		spec.StdoutPath, spec.StderrPath = os.DevNull, os.DevNull
	}
	if byNodes {
		spec.StdoutPath = out.file
		if errs.none {
			spec.StderrPath = os.DevNull
		}
	} else {
		st.stdoutFile = out.file
	}
	if isWrittenByNodes(errs.file) {
		if spec.StderrPath = errs.file; !byNodes && out.none {
			spec.StdoutPath = os.DevNull
		}
	} else {
		st.stderrFile = errs.file
	}
	if byNodes && st.stderrFile != "" {
		spec.StderrPath, st.stderrFile = st.stderrFile, "" // a node that writes stdout writes stderr
	}
	st.onlyStdout, st.onlyStderr = out.rank, errs.rank
	st.noStdout, st.noStderr = out.none || spec.GetStdoutPath() != "", errs.none || spec.GetStderrPath() != ""
	return nil
}

// isNull tells whether a stream is /dev/null.
func isNull(stream io.Reader) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	own, err := f.Stat()
	if err != nil {
		return false
	}
	null, err := os.Stat(os.DevNull)
	return err == nil && os.SameFile(own, null)
}

// streamOf reads one of the three options.
func (r *run) streamOf(options *option.Set, name string) (target, error) {
	v, ok := options.Get(name)
	switch {
	case !ok || strings.EqualFold(v.Text, "all"):
		return target{}, nil
	case strings.EqualFold(v.Text, "none"):
		return target{none: true}, nil
	case v.Text == "":
		return target{}, &submit.Error{Text: "Invalid --" + name + " specification", Code: submit.CodeUsage}
	}
	if n, err := strconv.ParseUint(v.Text, 10, 32); err == nil {
		if total := r.spec.GetResources().GetNtasks(); total > 0 && n >= uint64(total) {
			return target{}, refused("--%s=%d: there are only %d tasks, from 0", name, n, total)
		}
		return target{rank: new(uint32(n))}, nil
	}
	pattern, err := submit.ExpandHome(v.Text, submit.EscapePattern)
	return target{file: submit.Pattern(r.spec.GetWorkDir(), pattern)}, err
}

// readPty reads --pty: rank 0 gets a terminal of the size of this one.
func (r *run) readPty(v option.Value) error {
	if v.Given && v.Text != "" {
		return refused("--pty=%s is not supported yet: the terminal of task 0 is shown on that of srun (--pty)", v.Text)
	}
	t := r.spec.GetTaskOptions()
	t.NoRendezvousEnvironment = t.NoRendezvousEnvironment || r.isInteractiveShell()
	if r.terminal = launch.OpenTerminal(r.s.Stdin); r.terminal == nil { // As in Slurm. A terminal would not pass the end of the input on.
		r.s.Errorf("standard input is not a terminal, so --pty is ignored")
		return nil
	}
	t.Pty, t.Label = true, false
	t.PtyRows, t.PtyColumns = r.terminal.Size()
	return nil
}

// isInteractiveShell reports whether the step is a shell on a terminal. Its user asks for several tasks to use them from that shell, so
// it is no rank of a parallel program, and gets neither PMIx nor the rendezvous variables by default.
func (r *run) isInteractiveShell() bool {
	args, shells := r.spec.GetArgs(), []string{"sh", "bash", "zsh", "dash", "ksh", "csh", "tcsh", "fish"}
	runsCommand := slices.ContainsFunc(args[1:], func(arg string) bool { return !strings.HasPrefix(arg, "-") })
	return r.options.Has("pty") && slices.Contains(shells, filepath.Base(args[0])) && !runsCommand
}

// ptyStreams shows task 0 alone: its stdout and stderr are one stream.
func (r *run) ptyStreams() error {
	for _, name := range []string{"output", "error", "input"} {
		if v, ok := r.options.Get(name); ok && !(name == "input" && strings.EqualFold(v.Text, "none")) {
			return refused("--%s=%s with --pty: the terminal is the input and output of task 0; leave one of them out", name, v.Text)
		}
	}
	st, first := &r.streams, uint32(0)
	st.stdinRank, st.onlyStdout, st.onlyStderr = 0, &first, &first
	r.spec.TaskOptions.StdinAll, r.spec.TaskOptions.StdinRank = false, 0
	if r.terminal != nil {
		r.s.Stderr = &rawWriter{to: r.s.Stderr, terminal: r.terminal}
	}
	return nil
}

// rawWriter begins every line in the first column while the terminal is raw. Only messages of srun go through it.
type rawWriter struct {
	to       io.Writer
	terminal *launch.Terminal
}

// Write writes all of p.
func (w *rawWriter) Write(p []byte) (int, error) {
	if !w.terminal.IsRaw() {
		return w.to.Write(p)
	}
	if _, err := w.to.Write([]byte(strings.ReplaceAll(string(p), "\n", "\r\n"))); err != nil {
		return 0, err
	}
	return len(p), nil
}

// files are what srun itself reads and writes for a step.
type files struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	// taskStdout and taskStderr are keyed by rank, and nil unless the stream has a file for each task or node.
	taskStdout, taskStderr map[uint32]io.Writer
	open                   []*os.File
}

// close closes all files. The error is that of a file that was written.
func (f *files) close() error {
	var first error
	for _, file := range f.open {
		first = cmp.Or(first, file.Close())
	}
	f.open = nil
	return first
}

// awaitFiles is openFiles until a signal ends srun: a named pipe opens only when somebody has its other end. Other signals go to pass.
func (r *run) awaitFiles(step *apiv1.Step, shares []*apiv1.NodeShare, pass func(syscall.Signal)) (*files, error) {
	var f *files
	opened := make(chan error, 1)
	go func() {
		var err error
		f, err = r.openFiles(step, shares, step.GetAttempt() > 1)
		opened <- err
	}()
	heard := r.heard
	if r.streams.stdinFile+r.streams.stdoutFile+r.streams.stderrFile == "" && !r.streams.differsByPart {
		heard = nil
	}
	for {
		select {
		case err := <-opened:
			return f, err
		case s := <-heard:
			number, _ := s.(syscall.Signal)
			if ends(s) {
				return nil, &leftError{code: 128 + int(number), cause: context.Canceled}
			}
			pass(number)
		}
	}
}

// openStdin sets the input of an attempt. path is that of --input, or empty.
func (r *run) openStdin(f *files, path string) (err error) {
	if r.group != nil && path == "" { // The groups cannot share srun's input, and a restarted one could not read it again.
		f.stdin = strings.NewReader("")
		return nil
	}
	mayRestart := r.spec.GetRequeue() && r.group == nil
	if path != "" && r.streams.replay == nil {
		file, err := os.Open(path)
		if err != nil {
			return fmt.Errorf("Could not open stdin file: %w", err)
		}
		f.stdin = file
		if !mayRestart || launch.IsRegularFile(file) { // A further attempt opens it again.
			f.open = append(f.open, file)
			return nil
		}
	}
	if !mayRestart {
		return nil
	}
	if r.streams.replay == nil {
		r.streams.replay = launch.NewReplay(f.stdin)
	}
	f.stdin, err = r.streams.replay.NextAttempt()
	return err
}

// openFiles opens the files that --input, --output and --error name. By default a later attempt appends to them.
func (r *run) openFiles(step *apiv1.Step, shares []*apiv1.NodeShare, isLaterAttempt bool) (*files, error) {
	f := &files{stdin: r.s.Stdin, stdout: r.s.Stdout, stderr: r.s.Stderr}
	names := r.fileNames(step)
	if err := r.openStdin(f, names.Expand(r.streams.stdinFile)); err != nil {
		return nil, err
	}
	mode := os.O_WRONLY | os.O_CREATE | os.O_TRUNC
	if r.spec.GetOpenAppend() || (isLaterAttempt && !r.spec.GetOpenTruncate()) {
		mode = os.O_WRONLY | os.O_CREATE | os.O_APPEND
	}
	outputs := &outputFiles{files: f, mode: mode, byPath: make(map[string]*os.File)}
	for _, s := range []struct {
		name, pattern string
		to            *io.Writer
		byRank        *map[uint32]io.Writer
		ofParts       []string
	}{
		{"stdout", r.streams.stdoutFile, &f.stdout, &f.taskStdout, r.streams.partStdout},
		{"stderr", r.streams.stderrFile, &f.stderr, &f.taskStderr, r.streams.partStderr},
	} {
		var err error
		switch {
		case filepattern.IsPerTask(s.pattern), r.streams.differsByPart:
			*s.byRank, err = outputs.openForEachTask(s.name, patternByRank(s.pattern, s.ofParts, step.GetPartRanks()), names, shares)
		case s.pattern != "":
			*s.to, err = outputs.open(s.name, names.Expand(s.pattern))
		}
		if err != nil {
			_ = f.close() // nothing was written
			return nil, err
		}
	}
	return f, nil
}

// createOutput opens an output file, and creates its directories if they are missing.
func createOutput(path string, mode int) (*os.File, error) {
	file, err := os.OpenFile(path, mode, 0o666)
	if !errors.Is(err, os.ErrNotExist) {
		return file, err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return nil, err
	}
	return os.OpenFile(path, mode, 0o666)
}

func (r *run) fileNames(step *apiv1.Step) filepattern.Values {
	number := func(variable string) uint32 { return uint32(max(0, count(r.s.Get(variable)))) }
	name := r.s.Get("SLURM_JOB_NAME")
	if r.job == 0 || name == "" {
		name = r.spec.GetName()
	}
	return filepattern.Values{
		JobID: step.GetJobId(), StepID: step.GetId(), ArrayJob: number("SLURM_ARRAY_JOB_ID"), ArrayTask: number("SLURM_ARRAY_TASK_ID"),
		JobName: name, User: r.s.UserName(r.s.UID), Restarts: number("SLURM_RESTART_COUNT"),
	}
}
