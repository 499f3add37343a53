package joblog

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/node/internal/trainlog"
	"github.com/muster-hpc/muster/node/rights"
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
)

// Config is the input of a Follower. Its functions are called by Run.
type Config struct {
	Policy *apiv1.RecoveryPolicy
	User   func() (rights.User, error)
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
	// HadProgress is set if an earlier agent has seen progress, perhaps too far back in the output to be read again.
	HadProgress bool

	// Progressed says that the training has advanced. The step is 0 if it is not known, and lossMicros may be nil.
	Progressed func(step uint64, lossMicros *int64)
	// Worked says that an evaluation, or a bar other than the training's, has advanced.
	Worked func()
	// Trained precedes Progressed. The step is 0, except for the first two global steps of the attempt.
	Trained func(step uint64)
	// FiniteLoss follows Trained if a loss shows that the training has not diverged.
	FiniteLoss func(*apiv1.FiniteLoss)
	Failed     func(context.Context, *apiv1.BadOutput)
	// Warn is called at most once for each kind.
	Warn func(context.Context, *apiv1.AttemptWarning)
}

// Source is a file that is known by name. The zero value is no file.
type Source struct {
	Path string
	// IsSpool marks a file in the agent's directory.
	IsSpool bool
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
}

// question asks Run for a round, after which it closes read.
type question struct {
	read chan struct{}
	// catchesUp asks for all that the files hold. isLast says that nothing writes them any more.
	catchesUp, isLast bool
}

// New returns nil if the policy asks for no pattern.
func New(cfg Config) (*Follower, error) {
	name := cfg.Policy.GetHang().GetProgressPattern()
	if name == "" && cfg.Policy.GetAutoResume() && cfg.Policy.GroupSize == 0 {
		name = "auto"
	}
	patterns, err := trainlog.Compile(name, cfg.Policy.GetHang().GetFailurePattern())
	if err != nil || patterns == (trainlog.Patterns{}) {
		return nil, err
	}
	cfg.IsSilenceFatal = cfg.IsSilenceFatal && name == "auto"
	f := &Follower{cfg: cfg, asked: make(chan question), done: make(chan struct{}), steps: map[uint32][]Task{}}
	f.reporter = reporter{cfg: cfg, isMute: cfg.IsSilenceFatal && cfg.Policy.GetHang().GetProgressPattern() == ""}
	f.files = fileSet{patterns: patterns, memory: memory{path: cfg.Memory, began: time.Now(), hadProgress: cfg.HadProgress}}
	return f, nil
}

// AddStep names the files of a step's tasks. A file is read from where it ends at the next round.
func (f *Follower) AddStep(step uint32, tasks []Task) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.steps[step] = tasks
}

// MarkStart waits a while for a round, so that the first line of an added step is read.
func (f *Follower) MarkStart(ctx context.Context) { f.ask(ctx, question{}) }

// EndStep waits a while until Run has read what all files hold now, and reported a failure in it. Those of the step
// are then dropped.
func (f *Follower) EndStep(ctx context.Context, step uint32) {
	f.MarkStart(ctx) // A restarted agent may not have come to the step's files yet.
	f.mu.Lock()
	delete(f.steps, step)
	f.mu.Unlock()
	f.ask(ctx, question{catchesUp: true})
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

// Run reads until the first failure, or the end of ctx.
func (f *Follower) Run(ctx context.Context) {
	defer close(f.done)
	defer f.files.release()
	f.files.memory.load()
	pause := firstInterval
	for {
		var q question
		select {
		case <-ctx.Done():
			return
		case q = <-f.asked:
			pause = firstInterval
		case <-time.After(pause):
			pause = min(2*pause, interval)
		}
		if hasFailed := f.runRound(ctx, q); hasFailed {
			return
		}
		if q.read != nil {
			close(q.read)
		}
	}
}

func (f *Follower) runRound(ctx context.Context, q question) (hasFailed bool) {
	if !f.hasUser {
		user, err := f.cfg.User()
		if err != nil { // The name service may come back.
			return false
		}
		f.reader.user, f.hasUser = userThreads{user, make(chan func())}, true
	}
	f.mu.Lock()
	f.files.takeNames(f.steps, f.cfg.ProgressFile)
	f.mu.Unlock()
	if isAwaited := q.read != nil; f.cfg.Processes != nil && !isAwaited {
		f.files.takeFindings(f.search.run(ctx, f.reader.user, f.cfg.Processes))
	}
	f.readFiles(ctx, q)
	if f.files.isFull {
		f.reporter.warnUnread(ctx, errTooManyFiles)
	}
	f.mu.Lock()
	f.logs = f.files.listLogs()
	f.mu.Unlock()
	if ctx.Err() != nil || f.reporter.reportRound(ctx, f.files.all, f.reader.hasOutput, q.isLast) {
		return true
	}
	f.files.dropEnded()
	f.files.memory.save(f.files.all)
	return false
}

func (f *Follower) readFiles(ctx context.Context, q question) {
	f.reader.budget, f.reader.hasOutput = roundBudget, false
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
