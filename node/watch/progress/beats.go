package progress

import (
	"cmp"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/proto/losses"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

const (
	// tellEvery is the least time between two reports of progress.
	tellEvery = time.Minute
	// rhythmFactor and leastPause: a pause is a hang if it is so many times the longest one so far, and at least so long.
	// Evaluation and saving are pauses too, and a false alarm costs more than the wait.
	rhythmFactor = 5
	leastPause   = time.Minute
	// leastOfSeveral is the shortest pause that is a hang where other nodes' signs count: those come once a minute.
	leastOfSeveral = 150 * time.Second
	// lookEvery is the pause between looks at the clock, and stride the most that counts of one: what is beyond, nobody watched.
	lookEvery = time.Second
	stride    = 5 * time.Second
	// maxRanks bounds the ranks that are told apart, because users choose rank numbers.
	maxRanks = 4096
)

// Rules say how an attempt is judged.
type Rules struct {
	// Hang is what the job asked for; nil if its hangs are not to be found, or if another node judges.
	Hang *apiv1.HangDetection
	// Several: the attempt has other nodes, where signs may be heard, too.
	Several bool
	// Suspended: its processes are stopped. A silence begins anew when they go on.
	Suspended bool
	// Order is the node's part in the controllers' watch over the attempt; nil if they keep none.
	Order *nodev1.DesiredWatch
	// IsTimedElsewhere: another node measures the job's own timeout, and hears only of signs.
	IsTimedElsewhere bool
}

// beats are the heartbeats of one attempt. It measures by the times that are passed in.
type beats struct {
	memory *nodev1.ProgressRecord
	// at is up to when time was counted; quiet is how much of it since the last sign.
	at, quiet time.Duration
	// untold: signs were heard that the controllers do not know of; toldAt is when they were told last, 0 if never.
	untold bool
	toldAt time.Duration
	// isFlushed: the next report is made even if another node reports for all.
	isFlushed bool
	// hung: the timeout has run out, which was last reported at hungAt.
	hung   bool
	hungAt time.Duration
	// rhythmFrom and rhythmTo are the first and the last sign of the present rhythm.
	rhythmFrom, rhythmTo time.Duration
	// known is the last progress that the controllers told; met: they have been asked.
	known *apiv1.Progress
	met   bool
	// heardAt is the time of the last sign on this node; 0 if there was none. loss is the last finite one in the output; it may be nil.
	heardAt      time.Duration
	loss         *float64
	lastStep     uint64
	pace         pace
	ranks        map[uint32]*beat
	lap          lap
	training     training
	announcement announcement
}

// beat is the last sign of a rank.
type beat struct {
	step uint64
	at   time.Duration
}

func newBeats(now time.Duration, memory *nodev1.ProgressRecord) *beats {
	if memory == nil {
		memory = &nodev1.ProgressRecord{}
	}
	b := &beats{memory: memory, at: now, ranks: map[uint32]*beat{}}
	if memory.GetSigns() > 0 {
		b.toldAt, b.rhythmFrom, b.rhythmTo = now, now, now
	}
	return b
}

// pass counts the time since the last call, as far as it was watched.
func (b *beats) pass(now time.Duration) {
	b.quiet += min(max(now-b.at, 0), stride)
	b.at = now
}

// hear takes a sign in. A rank that is not known apart speaks for all.
func (b *beats) hear(now time.Duration, rank *uint32, step uint64) (straggler *Straggler) {
	b.sign(now)
	b.untold, b.heardAt = true, max(now, 1)
	b.memory.Step = max(b.memory.Step, step)
	b.lastStep = cmp.Or(step, b.lastStep)
	b.pace.hear(now)
	if rank == nil {
		return nil
	}
	r := b.ranks[*rank]
	if r == nil {
		if len(b.ranks) >= maxRanks {
			return nil
		}
		r = &beat{}
		b.ranks[*rank] = r
	}
	r.step, r.at = step, now
	return b.lap.hear(now, *rank, step, len(b.ranks))
}

// sign ends a pause.
func (b *beats) sign(now time.Duration) {
	b.pass(now)
	if b.memory.Signs > 0 {
		b.memory.LongestMs = max(b.memory.LongestMs, uint64(b.quiet/time.Millisecond))
	} else {
		b.rhythmFrom = now
	}
	b.rhythmTo = now
	b.memory.Signs = min(b.memory.Signs+1, 2)
	b.quiet, b.hung = 0, false
}

// elsewhere takes in what the controllers know of the attempt's progress: a change is a sign from some node. It may be the echo of what was said
// here, which makes a silence shorter by a minute, once.
func (b *beats) elsewhere(now time.Duration, p *apiv1.Progress) {
	changed := b.met && p.GetLastTime() != nil && !p.GetLastTime().AsTime().Equal(b.known.GetLastTime().AsTime())
	b.known, b.met = p, true
	if changed { // the first that is told may be old
		b.sign(now)
	}
}

// shorten takes in that the controllers know of a sign of some age. It may be a save, which begins no rhythm.
func (b *beats) shorten(now, age time.Duration) {
	b.pass(now)
	if age = max(age, 0); age >= b.quiet {
		return
	}
	if b.memory.Signs > 0 {
		b.memory.LongestMs = max(b.memory.LongestMs, uint64((b.quiet-age)/time.Millisecond))
	}
	b.quiet, b.hung = age, false
}

// mayHaveTrained reports whether a step that began at some time has run for most of the present rhythm.
func (b *beats) mayHaveTrained(began time.Duration) bool {
	return b.memory.Signs > 0 && began <= (b.rhythmFrom+b.rhythmTo)/2
}

// stepOver begins anew: what ran is over, and what comes has its own rhythm.
func (b *beats) stepOver(now time.Duration) {
	b.pass(now)
	b.quiet, b.memory.Signs, b.memory.LongestMs = 0, 0, 0
	clear(b.ranks)
	b.lap = lap{}
}

// limit is the pause that is a hang; 0 if none is.
func (b *beats) limit(r Rules) time.Duration {
	var limit time.Duration
	switch {
	case r.Hang == nil:
		return 0
	case r.Hang.GetTimeoutS() > 0:
		limit = time.Duration(r.Hang.GetTimeoutS()) * time.Second
	case r.Hang.GetNeedsTwoSignals() && r.Order != nil, b.memory.Signs < 2:
		return 0
	default:
		limit = max(leastPause, time.Duration(r.Hang.GetLeastTimeoutS())*time.Second, rhythmFactor*time.Duration(b.memory.LongestMs)*time.Millisecond)
	}
	if r.Several {
		limit = max(limit, leastOfSeveral)
	}
	return limit
}

// due is what the controllers are to be told now; nil if nothing.
func (b *beats) due(now time.Duration, r Rules) (*logv1.Progressed, *logv1.Hung) {
	b.pass(now)
	isAnnounced := b.announcedFor() > 0
	if r.Suspended || isAnnounced {
		b.quiet, b.hung = 0, false
	}
	if isAnnounced && r.IsTimedElsewhere {
		b.untold, b.isFlushed, b.heardAt = true, true, max(now, 1)
	}
	progressed := b.tell(now, r.Order)
	limit := b.limit(r)
	mayBeOverruled := r.Order != nil && now-b.hungAt >= tellEvery
	if isReported := b.hung && !mayBeOverruled; limit == 0 || b.quiet < limit || isReported {
		return progressed, nil
	}
	b.hung, b.hungAt = true, now
	hung := b.describe(r)
	if r.Order != nil {
		hung.SilentSince = timeAgo(b.quiet)
	}
	return progressed, hung
}

// tell returns the report of progress that is due; nil if none is. order may be nil.
func (b *beats) tell(now time.Duration, order *nodev1.DesiredWatch) *logv1.Progressed {
	addsLoss := b.loss != nil && !order.GetOtherReportsLoss()
	if order.GetOtherReportsSteps() && !addsLoss && !b.isFlushed {
		b.untold = false
	}
	isDue := b.untold && (b.toldAt == 0 || now-b.toldAt >= tellEvery || b.training.hurry(now))
	if !isDue {
		return nil
	}
	b.untold, b.isFlushed, b.toldAt = false, false, max(now, 1)
	progressed := &logv1.Progressed{Step: b.memory.Step}
	progressed.LossMicros, progressed.LossFemtos = losses.Split(b.loss)
	b.training.tell(progressed)
	if order != nil && b.heardAt != 0 {
		progressed.LastTime, progressed.LastStep, progressed.IntervalS = timeAgo(now-b.heardAt), b.lastStep, b.pace.usualS()
	}
	return progressed
}

func timeAgo(age time.Duration) *timestamppb.Timestamp {
	return timestamppb.New(clustertime.Now().Add(-age))
}

// describe says that the attempt hangs.
func (b *beats) describe(r Rules) *logv1.Hung {
	h := &logv1.Hung{SilentS: uint32(b.quiet / time.Second)}
	silent := b.quiet.Round(time.Second)
	switch {
	case b.memory.Signs == 0 && r.Order.GetLastSignTime() == nil:
		h.Sentence = fmt.Sprintf("no sign of progress for %v, nor any since the beginning", silent)
	case r.Hang.GetTimeoutS() > 0, r.Several && b.heardAt == 0: // Other nodes report only once a minute, which hides their pauses.
		h.Sentence = fmt.Sprintf("no sign of progress for %v", silent)
	default:
		h.Sentence = fmt.Sprintf("no sign of progress for %v; the longest pause before was %v", silent,
			(time.Duration(b.memory.LongestMs) * time.Millisecond).Round(time.Second))
	}
	step := b.memory.Step
	if r.Order != nil {
		step = b.lastStep
	}
	if step > 0 {
		h.Sentence += fmt.Sprintf("; the last training step told was %d", step)
	}
	if rank, step, ok := b.behind(); ok {
		h.Rank = &rank
		h.Sentence += fmt.Sprintf("; rank %d was behind, at step %d", rank, step)
	}
	return h
}

// behind is the one rank here whose step is lower than those of all others.
func (b *beats) behind() (rank uint32, step uint64, ok bool) {
	if len(b.ranks) < 2 {
		return 0, 0, false
	}
	lowest, equal := ^uint64(0), 0
	for r, last := range b.ranks {
		switch {
		case last.step < lowest:
			rank, lowest, equal = r, last.step, 1
		case last.step == lowest:
			equal++
		}
	}
	return rank, lowest, equal == 1
}
