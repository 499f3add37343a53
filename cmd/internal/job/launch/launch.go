package launch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/proto/notation"
)

// Bounds of an attachment.
const (
	// stepPoll is how long a controller may hold the question for the step's end. It is below the client's timeout.
	stepPoll = 20 * time.Second
	// placePoll is the same while its nodes may still be replaced. Most steps start before the first poll.
	placePoll = 500 * time.Millisecond
	// stepWait is how long an agent may wait for the step to appear on its node.
	stepWait = 10 * time.Second
	// drainAfterEnd is how long a silent agent is waited for once the controllers know the step's end. It is counted in
	// looks drainLook apart at which nothing came and nothing was being written, so that neither a slow reader of the
	// output nor a process that was stopped counts as a silent agent. Output may be in flight, but a dead node never answers.
	drainAfterEnd = 5 * time.Second
	// drainUnreachable is that time for the launcher of a completed step, if the agent does not answer at all.
	// It outlasts the restart of a switch, but the allocation is idle meanwhile.
	drainUnreachable = 5 * time.Minute
	// drainLeaving is that time for a reader that was told to end: the job that it is in makes way, and begins again when it has.
	drainLeaving = 500 * time.Millisecond
	drainLook    = 250 * time.Millisecond
	// watchAfter is when the controllers begin to be asked for the step's end: short steps are over by then, and longer ones
	// do not notice.
	watchAfter = 250 * time.Millisecond
	// retryFirst and retryMost bound the pause before an agent or the controllers are asked again.
	retryFirst = 20 * time.Millisecond
	retryMost  = time.Second
	// inputPiece is the largest piece of stdin that is sent at once.
	inputPiece = 64 << 10
	// longestLine is the longest line that is kept whole for a label; a longer one is broken.
	longestLine = 1 << 20
	// unpreparedSignal marks tasks that could not be prepared; no bound, but what agents report.
	unpreparedSignal = 53
)

// Cluster is the part of rpc/client.Client that an attachment needs.
type Cluster interface {
	// Jobs answers questions about the step.
	Jobs() apiv1connect.JobServiceClient
	// Node reaches the agent at an address ("host:port").
	Node(address string) nodev1connect.NodeServiceClient
}

// WithNodes returns a command's cluster with its way to the agents. Only the clusters of muster-slurm lack that, and it runs no
// command that calls this.
func WithNodes(cluster interface {
	Jobs() apiv1connect.JobServiceClient
}) Cluster {
	return cluster.(Cluster)
}

// Options say what to attach to and where to.
type Options struct {
	// Program is the name in front of messages ("srun").
	Program string
	// Job, Attempt and Step name the step. Attempt 0 means the latest that has this step.
	Job, Attempt, Step uint32
	// Label puts "RANK: " in front of every line.
	Label bool
	// Unbuffered prints unlabelled output as it arrives, so that the lines of several tasks may mix.
	Unbuffered bool
	// Stdin is sent to the tasks; nil sends nothing, not even its end.
	Stdin io.Reader
	// Stdout and Stderr take the output of tasks.
	Stdout, Stderr io.Writer
	// TaskOutput, if set, may return a writer for one task that replaces Stdout or Stderr; nil keeps those.
	TaskOutput func(rank uint32, isStderr bool) io.Writer
	// Messages takes messages about the step; nil means Stderr.
	Messages io.Writer
	// StdinRank is the rank that gets Stdin; negative means all.
	StdinRank int
	// OnlyStdout and OnlyStderr limit a stream to one rank; nil means all.
	OnlyStdout, OnlyStderr *uint32
	// NoStdout and NoStderr leave a stream out: it goes to a file that the user named.
	NoStdout, NoStderr bool
	// FirstEnd, if set, is called once, when the first task has ended and others run.
	FirstEnd func()
	// Started, if set, is called once, when the tasks of a node were executed and before any output is written.
	Started func()
	// Progress, if set, is told which tasks run and have ended.
	Progress *Progress
	// Terminal, if set, is the terminal of rank 0 (a step with a pty): its size is sent to the step, at the start and after each
	// value of Resized.
	Terminal *Terminal
	// Resized tells that the size of Terminal has changed.
	Resized <-chan os.Signal
	// Abandon, if set, ends the attachment when it is closed: nodes that have not told the ends of their tasks are not waited for
	// any longer. They are named in a message.
	Abandon <-chan struct{}
	// Leaving, if set, is closed when the caller was told to end: silent nodes are waited for less after the step's end.
	Leaving <-chan struct{}
	// IsEndedByCaller, if set, reports whether the caller has cancelled the step by itself, and said why.
	IsEndedByCaller func() bool
	// Launcher tells the nodes that the caller began the step and stays to its end.
	Launcher bool
	// IsGuest gives Stdin offsets that no other writer uses, and its end is not the end of the step's input.
	IsGuest bool
	// Quiet leaves out the messages about how tasks ended.
	Quiet bool
	// HideImageProgress leaves out the messages about the image that the nodes fetch.
	HideImageProgress bool
	// Created is the answer of CreateStep, if the caller has it: it saves a question.
	Created *apiv1.Step
	// Shares are the nodes of Created in rank order.
	Shares []*apiv1.NodeShare
	// TreeWidth is that of the answer that has Created.
	TreeWidth uint32
	// Trace, if set, is told the stages of the launch.
	Trace *Trace
	// Group is nil unless the step is one of several that are shown as one.
	Group *Group
}

// Group places the step of a replica group among the others.
type Group struct {
	// FirstRank is the label of its first task, and AllTasks the number of tasks of all groups.
	FirstRank, AllTasks uint32
}

// Outcome is how the step ended.
type Outcome struct {
	// ExitCode is what srun returns: the highest of the tasks' exit codes, a signal counting as 128 plus its number.
	ExitCode int
	// Step is the newest record of the step that was seen. It may not show the end yet: agents tell the exits first.
	Step *apiv1.Step
	// Exits are the ends of all tasks that are known.
	Exits []*apiv1.TaskExit
	// Cut tells that output may be missing, which was said on Stderr; ExitCode is not 0 then.
	Cut bool
}

// ErrOutput means that output could not be written: the reader of a pipe is gone or a disk is full.
var ErrOutput = errors.New("cannot write the output of tasks")

// ErrInput means that input could not be read. The tasks have not seen its end, so they cannot take a part for the whole.
var ErrInput = errors.New("cannot read the input of tasks")

// ErrAbandoned means that Options.Abandon was closed before the ends of all tasks were known.
var ErrAbandoned = errors.New("stopped waiting for the step to end")

// Attach streams the step's output and stdin until the exits of all tasks are known.
// It returns ctx.Err() when ctx ends first, and an error that wraps ErrOutput or ErrInput when a stream fails; the step
// goes on in both cases. Refusals (no such step, not the owner) are returned as they came.
func Attach(ctx context.Context, c Cluster, o Options) (Outcome, error) {
	a := &attachment{cluster: c, options: o, nodes: map[string]*nodeReader{}, events: make(chan event), sizes: make(chan struct{}, 1), noticed: map[string]bool{}}
	return a.run(ctx)
}

// event is what goroutines tell the loop; one field is set, and reader besides exits, started and ended.
type event struct {
	step    *apiv1.GetStepResponse
	reader  *nodeReader
	exits   []*apiv1.TaskExit // all of the node's
	started bool              // the tasks of the node were executed
	ended   []*apiv1.TaskExit // tasks of the node that ended while others run
	// isUnwatched: the controllers cannot say whether the step has started.
	isUnwatched bool
	err         error
}

// attachment is one call of Attach. Its fields belong to the loop in run, except where said otherwise.
type attachment struct {
	cluster Cluster
	options Options
	printer *printer
	events  chan event
	group   sync.WaitGroup

	step  *apiv1.Step
	nodes map[string]*nodeReader // by agent address
	order []*nodeReader          // the same, in rank order
	ended *time.Ticker           // runs from the moment the controllers know the end
	looks <-chan time.Time       // of ended
	heard uint64                 // messages of all agents, at the last look
	cut   bool                   // output may be missing
	// width is that of the step's tree, or 0 if each node is called directly. It does not change.
	width       int
	reading     *reading
	isUnwatched bool // as in event
	// notice is the controllers' last notice; noticed are all of them, which were printed.
	notice  string
	noticed map[string]bool
	// placing ends, by placed, when the step's nodes are certain; readers look at it. running counts those on which tasks were executed.
	placing context.Context
	placed  context.CancelFunc
	running map[*nodeReader]bool
	feeding bool
	// inputCut is set by the feeder: tasks did not get all input.
	inputCut atomic.Bool
	// toldStart and toldEnd: the trace has the times of the step's record.
	toldStart, toldEnd bool

	targetsMu sync.Mutex    // guards targets and terminal, which the feeder and the one who sends sizes read
	targets   []*nodeReader // nodes that take stdin
	terminal  string        // the agent of rank 0
	sizes     chan struct{}
	start     sync.Once // of Options.Started
}

// nodeReader is one node that has tasks of the step.
type nodeReader struct {
	share *apiv1.NodeShare
	ranks []uint32 // there, ascending
	// dropped ends, by cancel, when the node is not waited for any longer.
	dropped context.Context
	cancel  context.CancelFunc
	isRead  bool // reading has begun
	done    bool
	exits   []*apiv1.TaskExit
	heard   uint64 // of contact, at the last look
	silent  int    // looks at which nothing had come
	// announced is set once the user was told that the node's output is waited for.
	announced bool

	// offsets say how much of each stream was printed. They belong to the goroutine that reads the node.
	offsets map[source]uint64

	started atomic.Bool
	contact contact
	// isRelayed is set while the node is read through a tree, so that its silence may be a relay's.
	isRelayed atomic.Bool
	// atKeeper is set while the node is called at its lease keeper's address.
	atKeeper atomic.Bool
	// unanswered begins the piece of stdin that the feeder is offering to the node; nil if there is none.
	unanswered atomic.Pointer[inputByte]
}

// address is where the node is called now.
func (r *nodeReader) address() string {
	if r.atKeeper.Load() {
		return r.share.GetKeeperAddress()
	}
	return r.share.GetAgentAddress()
}

// switchAddress alternates between the agent and the lease keeper, which serves the same output while the agent is away.
func (r *nodeReader) switchAddress() {
	r.atKeeper.Store(r.share.GetKeeperAddress() != "" && !r.atKeeper.Load())
}

// contact is what a reader lets the loop know of its agent.
type contact struct {
	mu      sync.Mutex
	pieces  uint64 // messages that came
	writing bool   // the reader writes, it does not wait for the agent
	missing bool   // there was a gap
	err     error  // why the last connection ended; nil while one is good
}

func (c *contact) came() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pieces, c.writing, c.err = c.pieces+1, true, nil
}

func (c *contact) waits() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writing = false
}

func (c *contact) broke(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writing, c.err = false, err
}

func (a *attachment) run(parent context.Context) (Outcome, error) {
	ctx, cancel := context.WithCancel(parent)
	defer func() {
		cancel()
		a.group.Wait()
		if a.reading != nil {
			a.reading.group.Wait()
		}
		if a.printer != nil {
			a.printer.flush()
		}
		if a.ended != nil {
			a.ended.Stop()
		}
	}()
	step, shares, width := a.options.Created, a.options.Shares, a.options.TreeWidth
	if step == nil {
		answer, err := a.cluster.Jobs().GetStep(ctx, a.question(0))
		if err != nil {
			return Outcome{}, err
		}
		step, shares, width = answer.GetStep(), answer.GetShares(), answer.GetTreeWidth()
	}
	a.printer = newPrinter(a.options, step.GetNumTasks())
	a.placing, a.placed = context.WithCancel(ctx)
	a.running = map[*nodeReader]bool{}
	a.width = treeWidth(width, len(shares))
	a.reading = a.newReading(ctx, a.width)
	a.adopt(ctx, step, shares)
	a.readNewNodes()
	var regroups <-chan time.Time
	if a.width > 0 {
		regroups = time.Tick(regroupEvery)
	}
	a.spawn(func() { a.watch(ctx) })
	if a.printer.lines != nil {
		a.spawn(func() { a.printer.showUnfinishedLines(ctx) })
	}
	if a.options.Terminal != nil {
		a.spawn(func() { a.resize(ctx) })
	}
	for !a.finished() {
		select {
		case <-a.options.Abandon:
			return a.abandon()
		case <-parent.Done():
			return a.outcome(), parent.Err()
		case <-a.printer.failed:
			return a.outcome(), fmt.Errorf("%w: %w", ErrOutput, a.printer.err())
		case <-a.looks:
			a.settle(ctx)
		case <-regroups:
			a.regroupIfFrayed(ctx)
		case e := <-a.events:
			if err := a.take(ctx, e); err != nil {
				return a.outcome(), err
			}
		}
	}
	if a.options.Launcher {
		a.askIfInputWasCut(ctx)
	}
	a.printer.flush()
	if err := a.printer.err(); err != nil {
		return a.outcome(), fmt.Errorf("%w: %w", ErrOutput, err)
	}
	if len(a.nodes) == 0 && a.step.GetStartTime() != nil {
		a.cut = true
		a.printer.message("error: step %d.%d has run, but its node list has been purged: its output cannot be read", a.options.Job, a.options.Step)
	}
	a.explain(ctx)
	return a.outcome(), nil
}

// abandon says which nodes are not waited for any longer.
func (a *attachment) abandon() (Outcome, error) {
	a.printer.flush()
	var silent []string
	for _, reader := range a.nodes {
		if !reader.done {
			silent = append(silent, reader.share.GetNode())
		}
	}
	if len(silent) > 0 {
		nodes, until := "node "+silent[0]+" is", "it responds or is declared lost"
		if len(silent) > 1 {
			notation.Sort(silent)
			nodes, until = "nodes "+notation.Fold(silent)+" are", "they respond or are declared lost"
		}
		a.printer.message("error: %s not responding; step %d.%d is being terminated and ends when %s", nodes, a.options.Job, a.options.Step, until)
	}
	return a.outcome(), ErrAbandoned
}

// spawn runs f in a goroutine that run waits for.
func (a *attachment) spawn(f func()) { a.group.Go(func() { a.guarded(f) }) }

// guarded calls f; if that panics, the terminal is put back first, because the panic ends the program.
func (a *attachment) guarded(f func()) {
	defer func() {
		if p := recover(); p != nil {
			a.options.Terminal.Restore()
			panic(p)
		}
	}()
	f()
}

// question asks for the step, held for at most wait.
func (a *attachment) question(wait time.Duration) *apiv1.GetStepRequest {
	return &apiv1.GetStepRequest{
		JobId: a.options.Job, StepId: a.options.Step, Attempt: a.options.Attempt,
		WaitEndMs: uint32(wait.Milliseconds()),
	}
}

// take changes the attachment by one event.
func (a *attachment) take(ctx context.Context, e event) error {
	switch {
	case e.err != nil:
		return e.err
	case e.isUnwatched:
		a.isUnwatched = true
		a.readNewNodes()
	case e.step != nil:
		a.tellImageProgress(e.step.GetStep())
		a.adopt(ctx, e.step.GetStep(), e.step.GetShares())
		a.readNewNodes()
		a.tellNotice(e.step.GetNotice())
		if ended(e.step.GetStep()) && a.ended == nil {
			a.ended = time.NewTicker(drainLook)
			a.looks = a.ended.C
		}
	case e.started:
		if a.running[e.reader] = true; len(a.running) == len(a.nodes) {
			a.begun(ctx)
		}
		a.options.Progress.began(e.reader.ranks)
		select {
		case a.sizes <- struct{}{}: // what the size was when the step was made may be wrong by now
		default:
		}
	case len(e.ended) > 0:
		a.options.Progress.over(e.ended)
		a.firstEnd()
	case e.reader != nil && !e.reader.done:
		e.reader.done, e.reader.exits = true, e.exits
		a.options.Progress.over(e.exits)
		a.options.Trace.Mark("ended on " + e.reader.share.GetNode())
		a.printer.report(e.reader.share.GetNode(), e.exits)
		a.firstEnd()
	}
	return nil
}

// tellNotice prints what the controllers say of a step that is not over: why it is being ended, or which of its nodes are lost or do not answer.
func (a *attachment) tellNotice(notice string) {
	if notice == a.notice {
		return
	}
	a.notice = notice
	switch {
	case ended(a.step): // its record says the rest
	case a.isOwnCancellation(notice):
	case notice == "":
		a.printer.message("step %d.%d: all its nodes are responding again", a.options.Job, a.options.Step)
	default:
		a.noticed[notice] = true
		a.printer.message("error: step %d.%d: %s", a.options.Job, a.options.Step, notice)
	}
}

// isOwnCancellation reports whether a message would only blame the job's user for what the caller has done.
func (a *attachment) isOwnCancellation(message string) bool {
	return a.options.IsEndedByCaller != nil && a.options.IsEndedByCaller() && strings.HasPrefix(message, "cancelled by ")
}

// tellImageProgress prints how far the nodes are with the step's image, if that differs from the last record.
func (a *attachment) tellImageProgress(step *apiv1.Step) {
	progress := step.GetProgressMessage()
	if progress != "" && progress != a.step.GetProgressMessage() && !a.options.HideImageProgress {
		a.printer.message("%s", progress)
	}
}

// started tells the caller, once, that tasks run. Readers call it: what they write afterwards must find the caller ready.
func (a *attachment) started() {
	if a.options.Started != nil {
		a.start.Do(a.options.Started)
	}
}

// firstEnd tells the caller, once, that a task has ended and others run.
func (a *attachment) firstEnd() {
	if first := a.options.FirstEnd; first != nil && !a.finished() {
		a.options.FirstEnd = nil
		first()
	}
}

// begun takes in that the step runs on the nodes that are read. Input is sent only then: what went to a node that is replaced would be lost.
func (a *attachment) begun(ctx context.Context) {
	a.placed()
	if a.options.Stdin != nil && !a.feeding {
		a.feeding = true
		go a.guarded(func() { a.feed(ctx) }) // It is not waited for: a blocked Read of a terminal cannot be interrupted.
	}
}

// adopt takes the step's newest record: it adds the nodes that are new, and drops those that left the placement.
func (a *attachment) adopt(ctx context.Context, step *apiv1.Step, shares []*apiv1.NodeShare) {
	a.step = step
	a.traceRecord(step)
	switch { // Each only when the readers are those of this record.
	case step.GetStartTime() != nil || step.GetState() == apiv1.StepState_STEP_STATE_RUNNING:
		defer a.begun(ctx)
	case ended(step) || step.GetEnding():
		defer a.placed()
	}
	if len(shares) == 0 {
		return
	}
	current := map[string]bool{}
	var targets []*nodeReader
	terminal := ""
	a.order = nil
	for _, on := range byNode(shares) {
		address := on.share.GetAgentAddress()
		current[address] = true
		if slices.Contains(on.ranks, 0) {
			terminal = address
		}
		if a.nodes[address] == nil {
			dropped, cancel := context.WithCancel(ctx)
			a.nodes[address] = &nodeReader{share: on.share, ranks: on.ranks, dropped: dropped, cancel: cancel, offsets: a.skipped(on.ranks)}
		}
		a.order = append(a.order, a.nodes[address])
		if only := a.options.StdinRank; only < 0 || slices.Contains(on.ranks, uint32(only)) {
			targets = append(targets, a.nodes[address])
		}
	}
	for address, reader := range a.nodes {
		if !current[address] {
			reader.cancel()
			delete(a.nodes, address)
		}
	}
	a.targetsMu.Lock()
	a.targets, a.terminal = targets, terminal
	a.targetsMu.Unlock()
}

// traceRecord notes what the controllers' record says of the step's times.
func (a *attachment) traceRecord(step *apiv1.Step) {
	if a.options.Trace == nil {
		return
	}
	for _, t := range []struct {
		name string
		at   *timestamppb.Timestamp
		told *bool
	}{
		{"committed: start", step.GetStartTime(), &a.toldStart}, {"committed: end", step.GetEndTime(), &a.toldEnd},
	} {
		if t.at != nil && !*t.told {
			*t.told = true
			a.options.Trace.At(t.name, t.at.AsTime())
		}
	}
}

// tell gives an event to the loop, unless the attachment is over.
func (a *attachment) tell(ctx context.Context, e event) {
	select {
	case a.events <- e:
	case <-ctx.Done():
	}
}

// watch asks the controllers for the step's end until it is known.
func (a *attachment) watch(ctx context.Context) {
	retry := wake.NewBackoff(retryFirst, retryMost)
	question := a.question(stepPoll)
	question.SeenNotice = new(string)
	said := false
	if a.options.Created != nil && a.width == 0 { // the record is new, and only a tree waits for the start
		wake.Sleep(ctx, watchAfter)
	}
	for ctx.Err() == nil {
		if a.placing.Err() == nil {
			question.WaitEndMs = uint32(placePoll.Milliseconds())
			question.AwaitStart = a.width > 0
		}
		answer, err := a.cluster.Jobs().GetStep(ctx, question)
		pause := retry.NextBackOff()
		switch {
		case err == nil:
			retry.Reset()
			pause, said = retryFirst, false
			question = a.question(stepPoll)
			question.SeenNotice = proto.String(answer.GetNotice())
			a.tell(ctx, event{step: answer})
			if ended(answer.GetStep()) {
				return
			}
		case ctx.Err() != nil:
			return
		case connect.CodeOf(err) == connect.CodeNotFound && a.options.Attempt != 0:
			// The record left the hot state; only the agents can tell.
			a.placed()
			a.tell(ctx, event{isUnwatched: true})
			return
		default:
			a.tell(ctx, event{isUnwatched: true})
			if !said && pause >= retryMost {
				said = true
				a.printer.message("no controller answers; step %d.%d keeps running, waiting for it to end", a.options.Job, a.options.Step)
			}
		}
		// A server that does not hold the question must not be asked in a tight loop.
		wake.Sleep(ctx, pause)
	}
}
