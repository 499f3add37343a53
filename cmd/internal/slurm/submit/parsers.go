package submit

import (
	"errors"
	"fmt"
	"math"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/indexes"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// argument is the value of one option, with the job that it is for.
type argument struct {
	job  *job
	name string
	text string
}

// setter stores an option in the job. It may return value.ErrInvalid; explain adds the option's name.
type setter func(a argument) error

// parser reads the value of an option.
type parser[T any] func(a argument) (T, error)

// store makes a setter from a parser and an assignment.
func store[T any](parse parser[T], assign func(j *job, v T)) setter {
	return func(a argument) error {
		v, err := parse(a)
		if err != nil {
			return err
		}
		assign(a.job, v)
		return nil
	}
}

// enable makes the setter of an option without a value.
func enable(assign func(j *job)) setter {
	return func(a argument) error {
		assign(a.job)
		return nil
	}
}

// dialects reads a value one way for the Slurm commands and another way for the muster commands.
func dialects[T any](slurm, muster parser[T]) parser[T] {
	return func(a argument) (T, error) {
		if a.job.caller.Command.isIn(musterCommands) {
			return muster(a)
		}
		return slurm(a)
	}
}

// plain adapts a function that needs only the text.
func plain[T any](parse func(text string) (T, error)) parser[T] {
	return func(a argument) (T, error) { return parse(a.text) }
}

// keyword reads one of several words, in any case.
func keyword[T any](meanings map[string]T) parser[T] {
	return func(a argument) (T, error) {
		meaning, known := meanings[strings.ToLower(a.text)]
		if !known {
			return meaning, value.ErrInvalid
		}
		return meaning, nil
	}
}

func verbatim(a argument) (string, error) { return a.text, nil }

// maxTextBytes is Slurm's limit for a job name or comment.
const maxTextBytes = 1024

// TooLong is Slurm's message for a parameter over its bound.
const TooLong = "Batch job submission failed: Pathname of a file, directory or other parameter too long"

func shortText(a argument) (string, error) {
	if len(a.text) > maxTextBytes {
		return "", refused("%s\n--%s has %d bytes; the limit is %d", TooLong, a.name, len(a.text), maxTextBytes)
	}
	return a.text, nil
}

func commaList(a argument) ([]string, error) {
	return value.Items(a.text), nil
}

// atLeast reads a decimal count.
func atLeast(low uint32) parser[uint32] {
	return func(a argument) (uint32, error) {
		n, err := value.Count(a.text, low)
		if err != nil {
			return 0, &Error{
				Text:  fmt.Sprintf("Invalid numeric value \"%s\" for --%s.", a.text, a.name),
				Code:  CodeRefused,
				cause: fmt.Errorf("expected a whole number from %d to %d", low, math.MaxInt32),
			}
		}
		return n, nil
	}
}

// Unsigned reads a number of a muster flag, in Go's syntax.
func Unsigned(text string) (uint32, error) {
	n, err := strconv.ParseUint(text, 0, 32)
	if err != nil {
		return 0, fmt.Errorf("expected a whole number from 0 to %d", uint32(math.MaxUint32))
	}
	return uint32(n), nil
}

func signed(a argument) (int32, error) {
	n, err := strconv.ParseInt(a.text, 0, 32)
	if err != nil {
		return 0, fmt.Errorf("expected a whole number from %d to %d", math.MinInt32, math.MaxInt32)
	}
	return int32(n), nil
}

// maxNice is the largest adjustment that Slurm accepts, in either direction.
const maxNice = math.MaxInt32 - 3

func slurmNice(a argument) (int32, error) {
	n, err := strconv.ParseInt(a.text, 10, 32)
	if err != nil || n > maxNice || n < -maxNice {
		return 0, value.ErrInvalid
	}
	return int32(n), nil
}

func slurmPriority(a argument) (uint32, error) {
	if strings.EqualFold(a.text, "TOP") {
		return math.MaxUint32 - 1, nil
	}
	n, err := strconv.ParseUint(a.text, 10, 32)
	if err != nil || n == math.MaxUint32 {
		return 0, value.ErrInvalid
	}
	return uint32(n), nil
}

type nodeRange struct{ min, max uint32 }

// lowerCase reads a name in which Slurm ignores case.
func lowerCase(a argument) (string, error) { return strings.ToLower(a.text), nil }

// smallestNodeCount returns the smallest count of a list such as "2,4,8" or "2-16:2", and whether the text is such a list.
func smallestNodeCount(text string) (smallest uint32, isList bool) {
	if !strings.ContainsAny(text, ",:") {
		return 0, false
	}
	counts, err := indexes.Parse(text)
	if err != nil || counts.Empty() || counts.First() == 0 {
		return 0, false
	}
	return counts.First(), true
}

func nodeCount(a argument) (nodeRange, error) {
	if smallest, isList := smallestNodeCount(a.text); isList && a.job.caller.Command.isIn(slurmCommands) {
		a.job.warn("--nodes=%s takes its smallest count, %d; only a plain range such as 2-8 lets a job grow", a.text, smallest)
		return nodeRange{smallest, smallest}, nil
	}
	low, high, err := value.NodeCount(a.text)
	switch {
	case err == nil:
		return nodeRange{low, high}, nil
	case high < low:
		return nodeRange{}, malformed(CodeUsage, "Maximum node count %d is less than minimum node count %d", high, low)
	default:
		return nodeRange{}, malformed(CodeUsage, "\"%s\" is not a valid node count", a.text)
	}
}

func positiveNodeCount(a argument) (nodeRange, error) {
	nodes, err := nodeCount(a)
	if err == nil && nodes.min == 0 {
		err = value.ErrInvalid
	}
	return nodes, err
}

// nodeMemory is a size in MiB, or all the memory of a node.
type nodeMemory struct {
	mb  uint64
	all bool
}

func memoryOrZeroForAll(a argument) (nodeMemory, error) {
	mb, err := value.MemoryMB(a.text)
	return nodeMemory{mb: mb, all: mb == 0}, err
}

func memoryOrAll(a argument) (nodeMemory, error) {
	if a.text == "all" || a.text == "0" {
		return nodeMemory{all: true}, nil
	}
	mb, err := value.LenientMemoryMB(a.text)
	return nodeMemory{mb: mb}, err
}

func slurmTime(a argument) (*timestamppb.Timestamp, error) {
	at, err := value.Moment(a.text, a.job.caller.Now, true)
	return timestamppb.New(at), err
}

// slurmFutureTime returns nil for a time that has passed.
func slurmFutureTime(a argument) (*timestamppb.Timestamp, error) {
	at, err := slurmTime(a)
	if err != nil || !at.AsTime().After(a.job.caller.Now) {
		return nil, err
	}
	return at, nil
}

// musterTime reads +DURATION and Slurm's formats.
func musterTime(a argument) (*timestamppb.Timestamp, error) {
	if at, err := value.OffsetOrDate(a.text, a.job.caller.Now); err == nil {
		return timestamppb.New(at), nil
	}
	return slurmTime(a)
}

func warnSignal(a argument) (*apiv1.WarnSignal, error) {
	allowsBatchPrefix := a.job.caller.Command.isIn(Sbatch | musterCommands)
	return value.WarnSignal(a.text, allowsBatchPrefix)
}

// binding adapts a parser of CPU or GPU bindings.
func binding(parse func(text string) (string, error)) parser[string] {
	return func(a argument) (string, error) {
		text, err := parse(a.text)
		return text, bindingError(a, err)
	}
}

func bindingError(a argument, err error) error {
	if err == nil {
		return nil
	}
	if unsupported, ok := errors.AsType[*value.BindError](err); ok {
		return refused("--%s=%s is not supported yet: %s", a.name, a.text, unsupported)
	}
	return malformed(CodeUsage, "unrecognized --%s argument \"%s\"\nInvalid --%s specification", a.name, a.text, a.name)
}

func absolutePath(a argument) (string, error) {
	return filepath.Clean(Absolute(a.job.caller.Dir, a.text)), nil
}

func programInPath(a argument) (string, error) { return FindProgram(a.job.caller.Dir, a.name, a.text) }

// FindProgram returns the absolute path of the program that an option names; empty for "none". A name without a slash is looked up
// in PATH.
func FindProgram(dir, optionName, text string) (string, error) {
	switch {
	case text == "" || strings.EqualFold(text, "none"):
		return "", nil
	case strings.Contains(text, "/"):
		return Absolute(dir, text), nil
	}
	path, err := exec.LookPath(text)
	if err != nil && !errors.Is(err, exec.ErrDot) {
		return "", refused("--%s=%s: there is no such program in PATH; give its path, as in ./%s", optionName, text, text)
	}
	return Absolute(dir, path), nil
}

func constraintText(a argument) (string, error) {
	if strings.EqualFold(a.text, "(null)") { // as squeue prints no constraint
		return "", nil
	}
	return a.text, nil
}

// licenseList reads "matlab:2,ansys". Counts of the same license are added.
func licenseList(a argument) ([]*apiv1.LicenseRequest, error) {
	if strings.Contains(a.text, "|") {
		return nil, refused("--licenses=%s: one of several licenses cannot be asked for; name the one that is needed", a.text)
	}
	var licenses []*apiv1.LicenseRequest
	for _, word := range strings.FieldsFunc(a.text, func(c rune) bool { return c == ',' || c == ';' }) {
		name, countText, hasCount := strings.Cut(word, ":")
		if !hasCount {
			countText = "1"
		}
		count, err := value.Count(countText, 1)
		if err != nil || name == "" {
			return nil, value.ErrInvalid
		}
		if i := slices.IndexFunc(licenses, func(l *apiv1.LicenseRequest) bool { return l.Name == name }); i >= 0 {
			licenses[i].Count += count
			continue
		}
		licenses = append(licenses, &apiv1.LicenseRequest{Name: name, Count: count})
	}
	return licenses, nil
}

func oneThreadPerCore(a argument) (bool, error) {
	n, err := atLeast(1)(a)
	if n > 1 {
		a.job.warn("--threads-per-core=%d is taken as --hint=multithread: tasks use one thread of each core, or all", n)
		return false, nil
	}
	return true, err
}

// threadHint reports whether --hint asks for one thread per core.
func threadHint(a argument) (bool, error) {
	oneThread := false
	for word := range strings.SplitSeq(strings.ToLower(a.text), ",") {
		switch word {
		case "nomultithread", "compute_bound":
			oneThread = true
		case "multithread":
			oneThread = false
		case "memory_bound":
			a.job.warn("--hint=memory_bound is ignored: ask for whole nodes, and spread tasks with --cpu-bind=sockets")
		default:
			return false, value.ErrInvalid
		}
	}
	return oneThread, nil
}

func killOnBadExit(a argument) (bool, error) {
	switch a.text {
	case "0":
		return false, nil
	case "1", "":
		return true, nil
	}
	return false, malformed(CodeUsage, "Invalid --kill-on-bad-exit specification: %s", a.text)
}
