package startcheck

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/doctor"
	"github.com/muster-hpc/muster/proto/notation"
)

// The names of the checks.
const (
	launch        = "launch"
	localStorage  = "local-disk"
	sharedStorage = "shared-disk"
	ports         = "ports"
	gpus          = "gpus"
	health        = "health"
	containers    = "containers"
)

// hangTimeout is the time after which a file system, a resolver or a program counts as hung, not as busy.
const hangTimeout = 30 * time.Second

func pass(check, message string) doctor.Finding {
	return doctor.Finding{Check: check, Status: doctor.Passed, Message: message}
}

func warn(check, message, remedy string) doctor.Finding {
	return doctor.Finding{Check: check, Status: doctor.Warning, Message: message, Remedy: remedy}
}

func fail(check, message, remedy string) doctor.Finding {
	return doctor.Finding{Check: check, Status: doctor.Failure, Message: message, Remedy: remedy}
}

// NotStarted is the finding for a node on which Muster has ended or has not answered.
func NotStarted(cause string) doctor.Finding {
	return fail(launch, cause, "check that the node can read Muster's programs and the run directory, or submit with --exclude")
}

// NotLaunched is the finding for a node from which nothing has come.
func NotLaunched() doctor.Finding {
	return fail(launch, "Slurm cannot launch a task there, or shared storage hangs", "submit with --exclude, and report the node to the site")
}

// Results are the findings of an allocation. Nodes with the same finding share one entry.
type Results struct {
	Findings doctor.Report
	nodes    []string
	failed   map[string]bool
	// announced counts the findings that News has covered.
	announced int
}

// NewResults begins with all nodes usable.
func NewResults(nodes []string) *Results { return &Results{nodes: nodes, failed: map[string]bool{}} }

// Add records a finding about a node. What follows a node's first failure is its consequence, and is ignored.
func (r *Results) Add(node string, f doctor.Finding) {
	if r.failed[node] {
		return
	}
	r.failed[node] = f.Status == doctor.Failure
	for i, known := range r.Findings {
		switch {
		case known.Check != f.Check || known.Message != f.Message || known.Status != f.Status:
		case slices.Contains(known.Hosts, node):
			return
		case i >= r.announced:
			r.Findings[i].Hosts = append(known.Hosts, node)
			return
		}
	}
	f.Hosts = []string{node}
	r.Findings = append(r.Findings, f)
}

// Usable returns the nodes without a failure, in the allocation's order.
func (r *Results) Usable() []string {
	return slices.DeleteFunc(slices.Clone(r.nodes), func(node string) bool { return r.failed[node] })
}

// Failed returns the other nodes.
func (r *Results) Failed() []string {
	return slices.DeleteFunc(slices.Clone(r.nodes), func(node string) bool { return !r.failed[node] })
}

// maxNews keeps the output readable when thousands of nodes each have their own message.
const maxNews = 20

// News returns a line for each warning and failure since the last call.
func (r *Results) News() (lines []string) {
	for _, f := range r.Findings[r.announced:] { // Nodes report in any order, which would not fold into ranges.
		slices.SortFunc(f.Hosts, func(a, b string) int { return cmp.Or(len(a)-len(b), cmp.Compare(a, b)) })
	}
	for _, status := range []doctor.Status{doctor.Failure, doctor.Warning} {
		for _, f := range r.Findings[r.announced:] {
			if f.Status == status {
				lines = append(lines, notation.Printable(fmt.Sprintf("%s on %s. Remedy: %s", f.Status, f.Text(), f.Remedy)))
			}
		}
	}
	r.announced = len(r.Findings)
	if more := len(lines) - maxNews; more > 0 {
		lines = append(lines[:maxNews], fmt.Sprintf("%d more findings are in checks.json beside the logs", more))
	}
	return lines
}
