package slurmimport

import (
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/cmd/internal/slurm/partition"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// tresFields maps TRES to fields of Limits. The TRES "" is the value of a key that takes a plain number.
type tresFields map[string]protoreflect.Name

var (
	runningJobs   = tresFields{"": "jobs"}
	submittedJobs = tresFields{"": "submitted"}
	wallTime      = tresFields{"": "job_time_s"}
	totalTres     = tresFields{"cpu": "cpus", "node": "nodes", "gres/gpu": "gpus", "mem": "memory_mb"}
	tresMinutes   = tresFields{"cpu": "cpu_minutes", "gres/gpu": "gpu_minutes"}
	jobTres       = tresFields{"cpu": "job_cpus", "node": "job_nodes", "gres/gpu": "job_gpus"}
)

// limitKey is a key of sacctmgr, in all its spellings.
type limitKey struct {
	spellings string
	fields    tresFields
}

var (
	groupCountKeys = []limitKey{{"GrpJobs", runningJobs}, {"GrpSubmitJobs GrpSubmit", submittedJobs}}
	groupKeys      = []limitKey{
		{"GrpTRES", totalTres}, {"GrpTRESMins", tresMinutes},
		{"GrpCPUs", tresFields{"": "cpus"}}, {"GrpNodes", tresFields{"": "nodes"}}, {"GrpCPUMins", tresFields{"": "cpu_minutes"}},
		{"GrpWall", tresFields{"": "wall_s"}}, {"GrpTRESRunMins", tresFields{"cpu": "running_cpu_minutes", "gres/gpu": "running_gpu_minutes"}},
	}
	perJobKeys = []limitKey{
		{"MaxWallDurationPerJob MaxWall", wallTime}, {"MaxTRESPerJob MaxTRES", jobTres},
		{"MaxCPUsPerJob", tresFields{"": "job_cpus"}}, {"MaxNodesPerJob", tresFields{"": "job_nodes"}},
		{"MaxTRESPerNode", tresFields{"cpu": "node_cpus", "gres/gpu": "node_gpus", "mem": "node_memory_mb"}},
		{"MaxTRESMinsPerJob MaxTRESMins", tresFields{"cpu": "job_cpu_minutes", "gres/gpu": "job_gpu_minutes"}},
		{"MinTRESPerJob MinTRES", tresFields{"cpu": "job_min_cpus", "node": "job_min_nodes", "gres/gpu": "job_min_gpus"}},
	}
	perUserKeys = []limitKey{
		{"MaxJobsPerUser MaxJobsPU MaxJobs", runningJobs},
		{"MaxSubmitJobsPerUser MaxSubmitJobsPU MaxSubmitPU MaxSubmitJobs MaxSubmit", submittedJobs},
		{"MaxTRESPerUser MaxTRESPU", totalTres},
	}
	perAccountKeys = []limitKey{
		{"MaxJobsPerAccount MaxJobsPA", runningJobs},
		{"MaxSubmitJobsPerAccount MaxSubmitJobsPA MaxSubmitPA", submittedJobs},
		{"MaxTRESPerAccount MaxTRESPA", totalTres},
	}
)

// limits converts some keys of a statement; nil if none is set. Of two keys for one field the lower value holds.
func (im *importer) limits(s statement, keyLists ...[]limitKey) *apiv1.Limits {
	limits := &apiv1.Limits{}
	for _, key := range slices.Concat(keyLists...) {
		f := s.take(strings.Fields(key.spellings)...)
		for entry := range strings.SplitSeq(f.text(), ",") {
			im.setLimit(limits.ProtoReflect(), f, entry, key.fields)
		}
	}
	if proto.Size(limits) == 0 {
		return nil
	}
	return limits
}

func (im *importer) setLimit(limits protoreflect.Message, f *field, entry string, fields tresFields) {
	tres, text, isTres := strings.Cut(entry, "=")
	if !isTres {
		tres, text = "", entry
	}
	if text == "" || partition.IsUnlimited(text) {
		return
	}
	name, isKnown := fields[strings.ToLower(tres)]
	if !isKnown {
		im.note(NotCarried, f, "Muster has no such limit on %s", entry)
		return
	}
	descriptor := limits.Descriptor().Fields().ByName(name)
	number, err := parseLimit(name, text)
	isNarrow := descriptor.Kind() == protoreflect.Uint32Kind
	if err != nil || (isNarrow && number > value.Unlimited) {
		im.note(NotCarried, f, "%s is not a valid limit", entry)
		return
	}
	if isBudget := name == "cpu_minutes" || name == "gpu_minutes" || name == "wall_s"; isBudget {
		im.note(Changed, f, "a budget counts from zero, and its use neither decays nor follows a UsageFactor; reset it with RawUsage=0")
	}
	if limits.Has(descriptor) {
		number = min(number, limits.Get(descriptor).Uint())
	}
	if isNarrow {
		limits.Set(descriptor, protoreflect.ValueOfUint32(uint32(number)))
	} else {
		limits.Set(descriptor, protoreflect.ValueOfUint64(number))
	}
}

func parseLimit(name protoreflect.Name, text string) (uint64, error) {
	switch name {
	case "job_time_s", "wall_s":
		seconds, err := value.Seconds(text)
		return uint64(seconds), err
	case "memory_mb", "node_memory_mb":
		number := strings.TrimRight(text, "GT")
		mebibytes := map[string]float64{"G": 1 << 10, "T": 1 << 20}[text[len(number):]]
		if mb, ok := scaleNumber(number, mebibytes); ok && mebibytes > 0 { // sacctmgr prints "1.50T".
			return uint64(mb), nil
		}
		return value.MemoryMB(text)
	default:
		if number, err := partition.ParseNumber(text); err == nil {
			return uint64(number), nil
		}
		return strconv.ParseUint(text, 10, 50)
	}
}
