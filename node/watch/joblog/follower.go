package joblog

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/watch/trainers"
	"github.com/muster-hpc/muster/node/watch/trainlog"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	interval = 2 * time.Second
	// firstInterval follows the start of a step, and doubles from there, so that a redirection is found early.
	firstInterval = interval / 8
	// roundBudget is the time for the lines of one round: a job that floods its output costs 5 % of a core.
	roundBudget = interval / 20
	// catchUpBudget is that time when a step or the attempt has ended.
	catchUpBudget = 3 * time.Second
	// patience keeps a hung file system from delaying a start, an end or the cleanup for longer.
	patience = 5 * time.Second
	// maxBeats bounds the heartbeats that wait for a round. The oldest are dropped.
	maxBeats = 4096
)

// Config is the input of a Follower. Its functions are called by Run.
type Config struct {
	Spec *apiv1.JobSpec
	User func() (rights.User, error)
	// Memory is a file that tells the next agent how far the output was read.
	Memory string
	// ProgressFile is read beside the files of the steps. It may be empty.
	ProgressFile string
	// Processes returns the process ids of each step. If it is nil, only added files are read.
	Processes func() map[uint32][]int
	// IsSilenceFatal is set if silence alone ends the job, after a time that its user has not chosen. Unless the user has
	// chosen the lines, each one is then progress after the first step, so that an evaluation does not look like a hang.
	IsSilenceFatal bool
	IsFirstNode    bool
	// IsRestart is set if the attempt's first steps may be compared with those of a checkpoint or of an earlier attempt.
	IsRestart bool
	// ResumeStep is that of the attempt's checkpoint; 0 if it has none.
	ResumeStep uint64
	// HadProgress is set if an earlier agent has seen progress, perhaps too far back in the output to be read again.
	HadProgress bool

	// Progressed says that the training has advanced. The step is 0 if it is not known, and loss may be nil.
	Progressed func(step uint64, loss *float64)
	// Losses precedes Progressed and Failed with the extremes of a round's losses in the output.
	Losses func(*apiv1.LossRange)
	// Worked says that an evaluation, or a bar other than the training's, has advanced.
	Worked func()
	// Trained precedes Progressed. The step is 0, except for the first two global steps of the attempt.
	Trained func(step uint64)
	// FiniteLoss follows Trained if a loss shows that the training has not diverged.
	FiniteLoss func(*apiv1.FiniteLoss)
	Failed     func(context.Context, *apiv1.BadOutput)
	// Ended is called before EndStep or EndScript returns, if the step has trained and there is a total to tell or to revoke.
	Ended func(context.Context, *apiv1.TrainingEnd)
	// TellsEveryEnd says whether Ended is also for a training without a total, and gets the logged step and the lines with NaN.
	// Failed is then also for a training that ends with a few NaN.
	TellsEveryEnd bool
	// Stepped gets the steps of each round that has any, before Failed does. If it is set, a failure names its job step.
	Stepped func([]trainers.Steps)
	// Raised says that a round has shown an uncaught error, which was written at some time or later.
	Raised func(since time.Time)
	// Warn is called at most once for each kind.
	Warn func(context.Context, *apiv1.AttemptWarning)
}

// Source is a file that is known by name. The zero value is no file.
type Source struct {
	Path string
	// IsSpool marks a file in the agent's directory.
	IsSpool bool
	// MayBeShared is set if another job may have been given the same name.
	MayBeShared bool
}

// Task names the files of one task.
type Task struct{ Stdout, Stderr Source }

// Log is a file that a process was found to write.
type Log struct {
	Path string
	// Offset is where the attempt's output begins.
	Offset int64
}

// Follower reads the output of one attempt. Its methods are safe for concurrent use.
type Follower struct {
	cfg   Config
	asked chan question
	// done is closed when Run returns.
	done chan struct{}

	// These belong to Run.
	files    fileSet
	reader   reader
	search   search
	reporter reporter
	hasUser  bool
	// resumeAt is the index of the file with which the next round begins, so that a flood starves no other file.
	resumeAt int

	mu    sync.Mutex
	steps map[uint32][]Task
	logs  map[uint32][]Log
	// ended has the steps whose last lines the next round that catches up will read.
	ended    []uint32
	beats    []trainlog.Beat
	nanLines int
	// errorTime is when the latest uncaught error was read that its program has not got over; zero if there is none.
	errorTime time.Time
	trainings Trainings
	scopes    map[uint32]map[string]Scope
}

// question asks Run for a round, after which it closes read.
type question struct {
	read chan struct{}
	// catchesUp asks for all that the files hold. isLast says that nothing writes them any more.
	catchesUp, isLast bool
	// hasSucceeded says that the script has exited with 0.
	hasSucceeded bool
	// begins is the step whose tasks start after the round; it may be nil.
	begins *uint32
}

// New returns a Follower that has no files yet. If the job asks for no pattern, it judges only heartbeats.
func New(cfg Config) (*Follower, error) {
	patterns, err := trainlog.CompileFor(cfg.Spec)
	if err != nil {
		return nil, err
	}
	recovery := cfg.Spec.GetRecovery()
	cfg.IsSilenceFatal = cfg.IsSilenceFatal && patterns.IsAuto()
	f := &Follower{cfg: cfg, asked: make(chan question), done: make(chan struct{}), steps: map[uint32][]Task{}}
	f.scopes = map[uint32]map[string]Scope{}
	f.reporter = reporter{cfg: cfg, isMute: cfg.IsSilenceFatal && recovery.GetHang().GetProgressPattern() == ""}
	f.files = newFileSet(patterns, recovery, memory{path: cfg.Memory, began: time.Now(), hadProgress: cfg.HadProgress})
	f.SetLimits(recovery.GetPolicy().GetLimits())
	return f, nil
}

// SetLimits takes in the job's latest limits, which may be nil.
func (f *Follower) SetLimits(limits *apiv1.PolicyLimits) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.nanLines = int(limits.GetNanLines())
}

// Hear takes in a heartbeat for the next round. It does not block.
func (f *Follower) Hear(beat trainlog.Beat) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.beats = append(f.beats[max(0, len(f.beats)-maxBeats+1):], beat)
}

// ErrorTime returns when the output last showed an uncaught error that no training in that file has followed; zero if
// it has shown none since the last step began.
func (f *Follower) ErrorTime() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.errorTime
}

// AddStep names the files of a step's tasks. A file is read from where it ends at the next round.
func (f *Follower) AddStep(step uint32, tasks []Task) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.steps[step] = tasks
}

// BeginStep waits a while for a round, so that the first line of an added step is read, and no earlier line is taken
// for one of its own.
func (f *Follower) BeginStep(ctx context.Context, step uint32) { f.ask(ctx, question{begins: &step}) }

// Read waits a while for a round.
func (f *Follower) Read(ctx context.Context) { f.ask(ctx, question{}) }

// EndStep waits a while until Run has read what all files hold now, and reported a failure in it. Those of the step
// are then dropped.
func (f *Follower) EndStep(ctx context.Context, step uint32) {
	f.ask(ctx, question{}) // A restarted agent may not have come to the step's files yet.
	f.mu.Lock()
	delete(f.steps, step)
	f.ended = append(f.ended, step)
	f.mu.Unlock()
	f.ask(ctx, question{catchesUp: true})
}

// EndScript is EndStep for the batch script.
func (f *Follower) EndScript(ctx context.Context, hasFailed bool) {
	f.mu.Lock()
	f.ended = append(f.ended, environ.BatchStep)
	f.mu.Unlock()
	f.ask(ctx, question{catchesUp: true, isLast: true, hasSucceeded: !hasFailed})
}

// ReadToEnd catches up when nothing writes any more, so that a last line counts without its line break.
func (f *Follower) ReadToEnd(ctx context.Context) {
	f.ask(ctx, question{catchesUp: true, isLast: true})
}

// FoundLogs returns the logs that only this node's processes of a step have written, if the user can open them by name.
func (f *Follower) FoundLogs(step uint32) []Log {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.logs[step]
}

func (f *Follower) ask(ctx context.Context, q question) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	q.read = make(chan struct{})
	for asked := f.asked; ; asked = nil {
		select {
		case asked <- q:
			continue
		case <-q.read:
		case <-f.done:
		case <-ctx.Done():
		}
		return
	}
}

// Run reads until the end of ctx.
func (f *Follower) Run(ctx context.Context) {
	defer close(f.done)
	defer f.files.release()
	f.files.memory.load()
	poll := wake.NewBackoff(firstInterval, interval)
	for {
		var q question
		select {
		case <-ctx.Done():
			return
		case q = <-f.asked:
			poll.Reset()
		case <-time.After(poll.NextBackOff()):
		}
		f.runRound(ctx, q)
		// A round reads only one line of a shared file, and it takes several to tell a divergence from an overflow.
		// Only the first node hurries, because thousands may append to that file.
		isInDoubt := func(file *file) bool { return file.sharing.isOn() && file.scanner.EndsInNaN() }
		if f.cfg.IsFirstNode && slices.ContainsFunc(f.files.all, isInDoubt) {
			poll.Reset()
		}
		if q.read != nil {
			close(q.read)
		}
	}
}

func (f *Follower) runRound(ctx context.Context, q question) {
	readsFiles := f.files.patterns != (trainlog.Patterns{})
	if readsFiles && !f.hasUser {
		user, err := f.cfg.User()
		if err != nil { // The name service may come back.
			return
		}
		f.reader.user, f.hasUser = userThreads{user, make(chan func())}, true
	}
	var ended []uint32
	f.mu.Lock()
	if readsFiles {
		f.files.takeNames(f.steps, f.cfg.ProgressFile)
	}
	if q.catchesUp {
		ended, f.ended = f.ended, nil
	}
	beats, nanLines, running := f.beats, f.nanLines, slices.Collect(maps.Keys(f.steps))
	f.beats = nil
	f.mu.Unlock()
	// A step waits for a search only if it would otherwise begin before the script's lines so far were read.
	maySearch := q.read == nil || q.begins != nil && f.files.awaitsScriptsWriters()
	if readsFiles && f.cfg.Processes != nil && maySearch {
		f.files.takeFindings(f.search.run(ctx, f.reader.user, f.cfg.Processes))
	}
	sources := append([]*file{f.files.heartbeats}, f.files.all...)
	for _, source := range sources {
		source.scanner.NaNLines, source.scanner.JudgesEnds = nanLines, f.cfg.TellsEveryEnd
	}
	for _, beat := range beats {
		f.files.heartbeats.scanner.Hear(beat)
	}
	f.readFiles(ctx, q)
	if f.files.isFull {
		f.reporter.warnUnread(ctx, errTooManyFiles)
	}
	if ctx.Err() != nil {
		return
	}
	if q.isLast && f.cfg.TellsEveryEnd {
		dismissLogsUpTo(f.cfg.ResumeStep, f.files.all)
	}
	if q.hasSucceeded {
		deferNaNOfBursts(f.files.all)
	}
	f.reporter.reportSteps(sources, len(beats) > 0)
	f.reporter.reportRound(ctx, sources, f.reader.printed, q.isLast)
	f.reporter.noteTrainingSteps(f.files.all, running, len(beats) > 0)
	for _, step := range ended {
		f.reporter.reportEnd(ctx, sources, step, f.reader.budget > 0)
		f.reporter.endTraining(f.files.all, step)
	}
	if q.begins != nil {
		f.reporter.beginStep(sources, *q.begins)
	}
	f.mu.Lock()
	f.publishKnowledge()
	f.mu.Unlock()
	f.files.dropEnded()
	if ctx.Err() == nil { // Otherwise a failure may not have reached the journal, and the next agent must read it again.
		f.files.memory.save(f.files.all)
	}
}

func (f *Follower) readFiles(ctx context.Context, q question) {
	f.reader.budget, f.reader.printed = roundBudget, nil
	if q.catchesUp {
		f.reader.budget, f.resumeAt = catchUpBudget, 0
	}
	// The newest file comes first. So a standard output is read before its standard error, and a loss in the one is never
	// given a later step by a bar in the other.
	files := slices.Clone(f.files.all)
	slices.Reverse(files)
	first := f.resumeAt
	f.resumeAt = 0
	for i := range files {
		file, hadBudget := files[(first+i)%len(files)], f.reader.budget > 0
		if err := f.reader.read(ctx, file, q.isLast || file.hasEnded && q.catchesUp); err != nil && ctx.Err() == nil {
			f.reporter.warnUnread(ctx, err)
		}
		if hadBudget && f.reader.budget <= 0 {
			f.resumeAt = first + i + 1
		}
	}
}
