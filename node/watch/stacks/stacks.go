// Package stacks collects the stacks of a hung job's processes on one node, and triggers PyTorch's flight recorder.
//
// Invariant: only programs that the site has installed run as root. Whatever the job names, a py-spy on its PATH or the recorder's
// pipe, is used with the user's rights, and its py-spy runs inside the job. It never signals or stops a process of the job.
package stacks

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/node/health"
	"github.com/muster-hpc/muster/node/internal/procowner"
	"github.com/muster-hpc/muster/node/internal/usage"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/host/procstat"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/textfmt"
)

const (
	// limit leaves time for the report within the controllers' 30 s.
	limit = 20 * time.Second
	// recorderTime is given to the flight recorder to write its file.
	recorderTime = 5 * time.Second
	// maxProcesses is eight ranks with their data loaders, twice over.
	maxProcesses, atOnce = 128, 8
	// These are the bounds of the protocol.
	maxStacks, maxRanks, maxBytes = 8, 16, 1024
	// Of a deep stack, edgeFrames are kept at each end: where it waits, and from which line of the program.
	edgeFrames = 6
	maxOutput  = 1 << 20
)

// Request says whose stacks to collect.
type Request struct {
	Tasks []*nodev1.TaskUsage
	// Steps are those of the tasks.
	Steps []usage.Step
	User  rights.User
	// Program is Settings.stack_program.
	Program []string
	// SkipsFlightRecorder is set for a job that may be sound.
	SkipsFlightRecorder bool
}

type process struct {
	pid  uint32
	rank uint32
	task *nodev1.TaskUsage
	// environ has its variables, each followed by a zero byte.
	environ string
	// startTicks is when it started, and elders the number of its rank's chosen processes that started before it.
	startTicks uint64
	elders     int
}

func (p process) lookup(name string) string {
	_, rest, _ := strings.Cut("\x00"+p.environ, "\x00"+name+"=")
	value, _, _ := strings.Cut(rest, "\x00")
	return value
}

func (p process) path(name string) string { return fmt.Sprintf("/proc/%d/%s", p.pid, name) }

func (p process) isPython() bool {
	return strings.HasPrefix(filepath.Base(procowner.Readlink(int(p.pid), "exe")), "python")
}

// listProcesses prefers a process's RANK to its task's, because torchrun starts several ranks in one task.
func listProcesses(tasks []*nodev1.TaskUsage) (all []process) {
	for _, task := range tasks {
		for _, pid := range task.Pids {
			p := process{pid: pid, rank: task.Rank, task: task, environ: procowner.ReadFile(int(pid), "environ")}
			if rank, err := strconv.ParseUint(p.lookup("RANK"), 10, 32); err == nil {
				p.rank = uint32(rank)
			}
			if stat, err := procstat.Read(int(pid)); err == nil {
				p.startTicks = stat.StartTicks
			}
			all = append(all, p)
		}
	}
	return all
}

// sortOldestOfEachRankFirst puts the ranks' own processes before the data loaders and compile workers that they have started.
func sortOldestOfEachRankFirst(processes []process) {
	slices.SortStableFunc(processes, func(a, b process) int { return cmp.Compare(a.startTicks, b.startTicks) })
	// A launcher has no RANK, and must not pass for the oldest process of the rank that has its task's number.
	type family struct {
		task *nodev1.TaskUsage
		rank string
	}
	seen := map[family]int{}
	for i, p := range processes {
		f := family{p.task, p.lookup("RANK")}
		processes[i].elders = seen[f]
		seen[f]++
	}
	slices.SortStableFunc(processes, func(a, b process) int { return cmp.Compare(a.elders, b.elders) })
}

// Collect returns the distinct stacks, sorted by their frames, or why there are none.
func Collect(ctx context.Context, r Request) (stacks []*apiv1.Stack, whyNone string) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	processes := listProcesses(r.Tasks)
	var recorder sync.WaitGroup
	defer recorder.Wait()
	if !r.SkipsFlightRecorder {
		recorder.Go(func() { r.triggerFlightRecorders(ctx, processes) })
	}

	chosen := slices.DeleteFunc(slices.Clone(processes), func(p process) bool { return len(r.Program) == 0 && !p.isPython() })
	sortOldestOfEachRankFirst(chosen)
	chosen = chosen[:min(len(chosen), maxProcesses)]
	frames, failures := make([]string, len(chosen)), make([]error, len(chosen))
	var group errgroup.Group
	group.SetLimit(atOnce)
	for i, p := range chosen {
		group.Go(func() error {
			frames[i], failures[i] = r.dump(ctx, p)
			return nil
		})
	}
	_ = group.Wait() // Each has its own error.
	if stacks = groupEqual(chosen, frames); len(stacks) > 0 {
		return stacks, ""
	}
	return nil, health.Line(cmp.Or(cmp.Or(failures...), errors.New("no Python process runs, and the site has no stack_program")).Error())
}

// groupEqual takes sorted processes. Of too many stacks, it keeps those of the ranks' oldest processes, and then the frequent ones.
func groupEqual(processes []process, frames []string) []*apiv1.Stack {
	byFrames, elders := map[string]*apiv1.Stack{}, map[*apiv1.Stack]int{}
	for i, p := range processes {
		if frames[i] == "" {
			continue
		}
		s := cmp.Or(byFrames[frames[i]], &apiv1.Stack{Frames: frames[i]})
		byFrames[frames[i]] = s
		if s.Processes == 0 {
			elders[s] = p.elders
		}
		s.Processes++
		if at, isListed := slices.BinarySearch(s.Ranks, p.rank); !isListed && len(s.Ranks) < maxRanks {
			s.Ranks = slices.Insert(s.Ranks, at, p.rank)
		}
	}
	byText := func(a, b *apiv1.Stack) int { return strings.Compare(a.Frames, b.Frames) }
	stacks := slices.SortedFunc(maps.Values(byFrames), func(a, b *apiv1.Stack) int {
		return cmp.Or(cmp.Compare(elders[a], elders[b]), cmp.Compare(b.Processes, a.Processes), byText(a, b))
	})
	stacks = stacks[:min(len(stacks), maxStacks)]
	slices.SortFunc(stacks, byText)
	return stacks
}

func (r Request) asUser(cmd *exec.Cmd) *exec.Cmd {
	if os.Geteuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: r.User.UID, Gid: r.User.GID, Groups: r.User.Groups}
	}
	return cmd
}

// runPySpy is the script that runs py-spy, and exits with notFound if there is none on the PATH.
const runPySpy, notFound = `command -v py-spy >/dev/null || exit 127; exec py-spy dump --json --nonblocking --pid "$0"`, 127

func (r Request) dump(ctx context.Context, p process) (frames string, err error) {
	pid := fmt.Sprint(p.pid)
	if len(r.Program) > 0 {
		output, err := runForOutput(subprocess.Command(ctx, r.Program[0], append(slices.Clone(r.Program[1:]), pid)...))
		output = strings.ReplaceAll(varying().ReplaceAllString(strings.TrimSpace(output), "_"), pid, "_")
		return shorten(strings.Split(output, "\n")), err
	}
	output, err := runForOutput(subprocess.Command(ctx, "/bin/sh", "-c", runPySpy, pid))
	if isNotFound(err) || err != nil && procowner.IsNeeded() {
		output, err = r.runInside(ctx, p, "/bin/sh", "-c", runPySpy, pid)
	}
	switch {
	case isNotFound(err):
		return "", errors.New("py-spy is neither installed on the node nor on the job's PATH")
	case err != nil:
		return "", fmt.Errorf("py-spy: %w", err)
	}
	return parsePySpy(output)
}

// varying matches what differs between equal stacks: addresses and thread ids.
var varying = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`0x[0-9a-fA-F]+|\b(?:TID|LWP|Thread) \d+`) })

func isNotFound(err error) bool {
	exit, hasExited := errors.AsType[*exec.ExitError](err)
	return hasExited && exit.ExitCode() == notFound
}

// runForOutput leaves the program's messages out of the error, which every user may see.
func runForOutput(cmd *exec.Cmd) (string, error) {
	output := &subprocess.Head{Limit: maxOutput}
	cmd.Stdout, cmd.Dir = output, "/"
	if err := subprocess.RunForStatus(cmd); err != nil {
		return "", err
	}
	return output.String(), nil
}

// parsePySpy returns the main thread's frames. Other threads come and go, and would make equal ranks differ.
func parsePySpy(output string) (string, error) {
	type thread struct {
		PID      uint64 `json:"pid"`
		SystemID uint64 `json:"os_thread_id"`
		Name     string `json:"thread_name"`
		Frames   []struct {
			Name string `json:"name"`
			File string `json:"short_filename"`
			Line int    `json:"line"`
		} `json:"frames"`
	}
	var threads []thread
	if err := json.Unmarshal([]byte(output), &threads); err != nil || len(threads) == 0 {
		return "", errors.New("py-spy printed no stack")
	}
	main := max(0, slices.IndexFunc(threads, func(t thread) bool { return t.Name == "MainThread" || t.SystemID == t.PID }))
	var lines []string
	for _, f := range threads[main].Frames {
		lines = append(lines, fmt.Sprintf("%s (%s:%d)", f.Name, f.File, f.Line))
	}
	return shorten(lines), nil
}

func shorten(lines []string) string {
	if len(lines) > 2*edgeFrames {
		lines = slices.Concat(lines[:edgeFrames], []string{"..."}, lines[len(lines)-edgeFrames:])
	}
	for i, line := range lines {
		line = health.Line(line)
		lines[i] = textfmt.Truncate(line, maxBytes/len(lines)-1, "")
	}
	return strings.Join(lines, "\n")
}

// triggerFlightRecorders writes to the pipe of each rank that has one. The path is the process's own, also in a container.
func (r Request) triggerFlightRecorders(ctx context.Context, processes []process) {
	isWritten, hasTriggered := map[uint32]bool{}, false
	for _, p := range processes {
		stem := p.lookup("TORCH_NCCL_DEBUG_INFO_PIPE_FILE")
		if stem == "" || isWritten[p.rank] {
			continue
		}
		base := p.path("cwd/")
		if filepath.IsAbs(stem) {
			base = p.path("root")
		}
		pipe := fmt.Sprintf("%s%s%d.pipe", base, stem, p.rank)
		isWritten[p.rank] = r.asUser(subprocess.Command(ctx, "/bin/sh", "-c", `[ -p "$0" ] && echo 1 1<>"$0"`, pipe)).Run() == nil
		hasTriggered = hasTriggered || isWritten[p.rank]
	}
	if hasTriggered {
		wake.Sleep(ctx, recorderTime)
	}
}
