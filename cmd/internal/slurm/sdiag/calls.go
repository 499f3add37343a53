package sdiag

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// messageTypes has Slurm's name and number for the methods with a counterpart, because dashboards select by them.
var messageTypes = map[string]struct {
	name string
	id   uint32
}{
	"GetCluster":       {"REQUEST_BUILD_INFO", 2001},
	"ListJobs":         {"REQUEST_JOB_INFO", 2003},
	"GetStep":          {"REQUEST_JOB_STEP_INFO", 2005},
	"ListNodes":        {"REQUEST_NODE_INFO", 2007},
	"GetJob":           {"REQUEST_JOB_INFO_SINGLE", 2021},
	"ListShares":       {"REQUEST_SHARE_INFO", 2022},
	"ListReservations": {"REQUEST_RESERVATION_INFO", 2024},
	"ListPriorities":   {"REQUEST_PRIORITY_FACTORS", 2026},
	"UpdateJob":        {"REQUEST_UPDATE_JOB", 3001},
	"UpdateNodes":      {"REQUEST_UPDATE_NODE", 3002},
	"SubmitJobs":       {"REQUEST_SUBMIT_BATCH_JOB", 4003},
	"CreateStep":       {"REQUEST_JOB_STEP_CREATE", 5001},
	"CancelJobs":       {"REQUEST_KILL_JOB", 5032},
}

// arrangeCalls gives methods Slurm's names, and sorts both lists as the options ask: by default, the most calls first.
func arrangeCalls(calls *apiv1.CallStatistics, options *option.Set) {
	for _, method := range calls.GetMethods() {
		if known, ok := messageTypes[method.Name]; ok {
			method.Name, method.Id = known.name, known.id
		}
	}
	compare := func(a, b *apiv1.CallCount) int {
		byID := cmp.Compare(a.Id, b.Id)
		switch {
		case options.Has("sort-by-id"):
			return byID
		case options.Has("sort-by-time"):
			return cmp.Or(cmp.Compare(b.TotalUs, a.TotalUs), byID)
		case options.Has("sort-by-time2"):
			return cmp.Or(cmp.Compare(meanTime(b), meanTime(a)), byID)
		}
		return cmp.Or(cmp.Compare(b.Count, a.Count), byID)
	}
	slices.SortFunc(calls.GetMethods(), compare)
	slices.SortFunc(calls.GetUsers(), compare)
}

func meanTime(c *apiv1.CallCount) uint64 { return c.TotalUs / max(1, c.Count) }

// callLines writes a line for each count, with the given widths of name and id.
func callLines(counts []*apiv1.CallCount, nameWidth, idWidth int) string {
	var lines strings.Builder
	for _, c := range counts {
		fmt.Fprintf(&lines, "\t%-*s(%*d) count:%-6d ave_time:%-6d total_time:%d\n", nameWidth, notation.Printable(c.Name), idWidth, c.Id, c.Count, meanTime(c), c.TotalUs)
	}
	return lines.String()
}

// callObjects writes counts with the given keys of name and id, and with further members.
func callObjects(counts []*apiv1.CallCount, nameKey, idKey string, further document.Object) []document.Object {
	objects := make([]document.Object, len(counts))
	for i, c := range counts {
		objects[i] = append(document.Object{
			{Key: idKey, Value: c.Id}, {Key: nameKey, Value: c.Name}, {Key: "count", Value: c.Count},
			{Key: "total_time", Value: c.TotalUs}, {Key: "average_time", Value: document.Number(meanTime(c))},
		}, further...)
	}
	return objects
}
