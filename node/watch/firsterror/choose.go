package firsterror

import (
	"cmp"
	"hash/fnv"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/textfmt"
)

// This file chooses among the errors in a node's streams.

const (
	// maxAge is how long before its task's end an error can have caused that. A rank may stay stuck after an error
	// until a collective times out, which takes up to 30 minutes by default.
	maxAge = 35 * time.Minute
	// The errors of one crash are at most crashTime and crashLines of ordinary output apart.
	crashTime, crashLines = time.Minute, 200
	// linesPerRank is added for each rank that crashes in between, with its advice and its launcher's summary.
	linesPerRank = 20
	// maxTextBytes and maxLocationBytes are the protocol's bounds.
	maxTextBytes, maxLocationBytes = 512, 256
)

// stream is the end of a file of output.
type stream struct {
	// modified is the time of its last line.
	modified time.Time
	marks    []mark
	// isLocal is set if only this node's tasks write it.
	isLocal bool
	// isOfManyNodes is set if it has more errors than one node's tasks print.
	isOfManyNodes bool
	// hasFailed is set if one of its tasks has failed by itself, and failedFirst if that was the first on this node.
	hasFailed, failedFirst bool
	// The scanner fills in the position of its end, and the times of its last training steps.
	position
	stepTimes []time.Time
}

// position counts what a stream has before a line: ordinary lines, training steps, and the errors of crashed ranks.
type position struct{ lines, steps, crashes int }

// isFarBehind reports whether more ordinary output follows on an error than one crash has.
func (f *finding) isFarBehind(later position) bool {
	otherRanks := max(0, later.crashes-f.crashes-1)
	return later.lines-f.lines > crashLines+linesPerRank*otherRanks
}

// timeAt returns when the stream reached an offset, at the latest.
func (s *stream) timeAt(offset int64) time.Time {
	i, _ := slices.BinarySearchFunc(s.marks, offset, func(m mark, offset int64) int { return cmp.Compare(m.size, offset) })
	if i == len(s.marks) {
		return s.modified
	}
	return s.marks[i].time
}

func (f *finding) isCause() bool { return isCause(f.kind) }

func isCause(kind apiv1.ErrorKind) bool {
	return slices.Contains([]apiv1.ErrorKind{kindNode, kindService, kindScript, kindUnclear}, kind)
}

// endsOutput reports whether no ordinary line follows on a crash. A launcher's own summary follows on its report.
func (f *finding) endsOutput() bool {
	isLaunchersReport := !f.isFatal
	return f.isUncaught && (f.lines == f.stream.lines || isLaunchersReport)
}

// precedence lists errors from those that explain most to those that explain least.
var precedence = []func(*finding) bool{
	func(f *finding) bool { return f.kind == kindNode },
	func(f *finding) bool { return f.isCause() && f.isFatal && f.stream.hasFailed },
	func(f *finding) bool { return f.isCause() && f.isFatal },
	func(f *finding) bool { return f.kind == kindTimeout },
	func(f *finding) bool { return f.isCause() },
	func(f *finding) bool { return f.kind == kindPeer },
	func(f *finding) bool { return f.rule != otherError },
	func(f *finding) bool { return true },
}

// firstOf returns the earliest of the errors that explain most; nil if there are none. found is in the order of time.
func firstOf(found []*finding) *finding {
	for _, matches := range precedence {
		if i := slices.IndexFunc(found, matches); i >= 0 {
			return found[i]
		}
	}
	return nil
}

// withoutSurvived drops the errors after which the program has gone on.
func withoutSurvived(found []*finding, streams []*stream, end time.Time) []*finding {
	var trainedAt time.Time
	for _, s := range streams {
		if n := len(s.stepTimes); n >= stepsToSurvive && s.stepTimes[n-stepsToSurvive].After(trainedAt) {
			trainedAt = s.stepTimes[n-stepsToSurvive]
		}
	}
	lastCrash, hasWorkers := map[*stream]*finding{}, map[*stream]bool{}
	for _, f := range found {
		if isLaunchersReport := f.isUncaught && !f.isFatal; isLaunchersReport {
			hasWorkers[f.stream] = true
		}
		if f.isCause() && f.isFatal {
			lastCrash[f.stream] = f
		}
	}
	return slices.DeleteFunc(found, func(f *finding) bool {
		later := cmp.Or(lastCrash[f.stream], f)
		if f.isSupersededBy(later, hasWorkers[f.stream]) {
			return true
		}
		hasCrashedAgain := later.time.Sub(f.time) > crashTime || f.isFarBehind(later.position)
		wasOnlyLogged := f.isCause() && f.kind != kindNode && !f.isFatal && !f.isUncaught
		hasWrittenOn := wasOnlyLogged && f.isFarBehind(f.stream.position)
		// Buffered steps come out when their process exits, which may be some time after the error.
		hasTrainedOn := trainedAt.Sub(f.time) > crashTime
		// A task that has failed ended with its last line, however long the other tasks have run on.
		taskEnd := end
		if f.stream.hasFailed && f.isUncaught {
			taskEnd = f.stream.modified
		}
		return hasCrashedAgain || hasWrittenOn || hasTrainedOn || taskEnd.Sub(f.time) > maxAge
	})
}

// isSupersededBy reports whether a script has got over an exception, as over a probe for an optional module, and then
// died of last, the last crash in its stream. Of ranks that crash together, the first still counts.
func (f *finding) isSupersededBy(last *finding, hasWorkers bool) bool {
	isSurvivable := f.isException && (f.kind == kindScript || f.kind == kindService)
	if !isSurvivable || !last.isUncaught || fingerprint(f.message) == fingerprint(last.message) {
		return false
	}
	label, lastLabel := labels.FindString(f.text), labels.FindString(last.text)
	isOtherRank := label != "" && label != lastLabel
	mayBeOtherRank := hasWorkers && label == "" && last.lines == f.lines
	// A download that has failed explains why the next command lacks a file.
	lacksFile := containsAny(last.message, "FileNotFoundError", "No such file")
	explainsLast := f.kind == kindService && f.isUncaught && lacksFile
	return !isOtherRank && !mayBeOtherRank && !explainsLast
}

// withoutHarmless drops the errors of tasks that have not failed by themselves, unless their output ends in a crash,
// or shows a fault of the node on which they then hung.
func withoutHarmless(found []*finding, hasSucceeded bool) []*finding {
	endsInCrash := map[*stream]bool{}
	for _, f := range found {
		if f.isUncaught && !f.isFarBehind(f.stream.position) {
			endsInCrash[f.stream] = true
		}
	}
	return slices.DeleteFunc(found, func(f *finding) bool {
		mayHaveHung := f.kind == kindNode && !hasSucceeded
		return !f.stream.hasFailed && !endsInCrash[f.stream] && !mayHaveHung
	})
}

// Result is what the output of a step's tasks shows.
type Result struct {
	// Error is nil if none was found.
	Error *apiv1.ProgramError
	// FollowsPeer is set if the task that failed first had only waited for another rank or lost one, or if its output
	// cannot rule that out.
	FollowsPeer bool
	// Unread says why the cause of a failure is unknown, if it may be in output that was not searched.
	Unread error
}

func choose(found []*finding) (r Result) {
	slices.SortStableFunc(found, func(a, b *finding) int { return a.time.Compare(b.time) })
	first := firstOf(found)
	if first == nil {
		return r
	}
	r.Error = &apiv1.ProgramError{
		Kind: first.kind, Name: first.name, Fingerprint: fingerprint(first.message),
		Text: printable(first.text, maxTextBytes), Location: printable(first.location, maxLocationBytes),
		Time: timestamppb.New(first.time.Add(clustertime.Offset())), TaskFailed: first.stream.hasFailed,
	}
	if first.stream.isLocal {
		r.Error.NodeCount = 1
	}
	r.Error.EndsOutput = slices.ContainsFunc(found, (*finding).endsOutput)
	for _, f := range found {
		if f.stream == first.stream || f.stream.failedFirst {
			r.Error.WorkerExitCode = cmp.Or(r.Error.WorkerExitCode, f.workerCode)
		}
	}
	if own := firstOf(slices.DeleteFunc(found, func(f *finding) bool { return !f.stream.failedFirst })); own != nil {
		r.FollowsPeer = own.kind == kindTimeout || own.kind == kindPeer
	}
	return r
}

var (
	withDigits = lazyregexp.New(`\w*\d\w*`)
	word       = lazyregexp.New(`\p{Lu}?\p{Ll}+|\pL`)
)

// fingerprint hashes the words of a message that have no digits, so times, ranks and addresses do not count. Nor do
// order and repetition, because ranks that fail together write into each other's lines.
func fingerprint(message string) uint64 {
	words := word.FindAllString(withDigits.ReplaceAllString(message, ""), -1)
	slices.Sort(words)
	hash := fnv.New64a()
	hash.Write([]byte(strings.Join(slices.Compact(words), " ")))
	return hash.Sum64()
}

// printable returns at most limit bytes of valid text, without anything that a terminal would obey.
func printable(text string, limit int) string {
	text = textfmt.Truncate(text, limit, "")
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text))
}
