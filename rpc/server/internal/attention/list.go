package attention

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/textfmt"
	"github.com/muster-hpc/muster/rpc/internal/privacy"
	"github.com/muster-hpc/muster/rpc/internal/summary"
)

// maxMatters bounds the items of each kind other than jobs, so that one cause with many effects hides nothing else.
const maxMatters = 20

// Sources is what a list is made of.
type Sources struct {
	View *fsm.View
	// Cluster has what only the controllers know: the leader's alarms, and the members' troubles and versions.
	Cluster *apiv1.GetClusterResponse
	// Version is that of the answering controller.
	Version string
	Now     time.Time
}

// List returns what needs a person, as far as a caller may see it. A nil caller is the leader, which sees everything.
func List(from Sources, caller *apiv1.Principal) *apiv1.Attention {
	var viewer *privacy.Viewer
	if caller != nil {
		viewer = privacy.For(from.View, caller)
	}
	problems, otherAgents := summary.FindNodeProblems(from.View.Nodes(), from.Version)
	items := slices.Concat(
		listJobs(from.View, viewer, caller),
		listAlarms(from.Cluster.Scheduler, viewer),
		listControllers(from.Cluster.Members),
		listNodes(problems, viewer),
		listPools(summary.FindFailingPools(from.View, from.Now), viewer),
		listMessages(apiv1.AttentionItem_KIND_CERTIFICATE, from.Cluster.CertificateWarnings),
		listMessages(apiv1.AttentionItem_KIND_UPGRADE, describeUpgrade(from.Cluster, otherAgents)),
		listMessages(apiv1.AttentionItem_KIND_SETTINGS, from.Cluster.AccessWarnings),
	)
	// The kinds above are in order, but a kind may have both failures and warnings.
	failures := slices.DeleteFunc(slices.Clone(items), func(item *apiv1.AttentionItem) bool { return !item.IsFailure })
	warnings := slices.DeleteFunc(items, (*apiv1.AttentionItem).GetIsFailure)
	return &apiv1.Attention{Items: append(failures, warnings...)}
}

// listMessages returns a warning for each message.
func listMessages(kind apiv1.AttentionItem_Kind, messages []string) []*apiv1.AttentionItem {
	var items []*apiv1.AttentionItem
	for _, message := range messages[:min(len(messages), maxMatters)] {
		items = append(items, &apiv1.AttentionItem{Kind: kind, Message: message, Count: 1})
	}
	if rest := len(messages) - maxMatters; rest > 0 {
		message := fmt.Sprintf("%d more of this kind are not shown", rest)
		items = append(items, &apiv1.AttentionItem{Kind: kind, Message: message, Count: uint32(rest)})
	}
	return items
}

func listAlarms(scheduler *apiv1.SchedulerStatus, viewer *privacy.Viewer) []*apiv1.AttentionItem {
	alarms := viewer.Scheduler(scheduler).GetAlarms()
	if scheduler == nil {
		alarms = []string{"no leader answers, so the alarms are unknown"}
	}
	items := listMessages(apiv1.AttentionItem_KIND_ALARM, alarms)
	for _, item := range items {
		item.IsFailure = true
	}
	return items
}

func listControllers(members []*apiv1.Member) []*apiv1.AttentionItem {
	var items []*apiv1.AttentionItem
	for _, member := range members {
		troubles := member.Troubles
		if member.Quarantine != "" {
			troubles = slices.Concat([]string{"quarantined: " + member.Quarantine}, troubles)
		}
		if name := cmp.Or(member.Name, member.Id); len(troubles) > 0 {
			items = append(items, &apiv1.AttentionItem{
				Kind: apiv1.AttentionItem_KIND_CONTROLLER, IsFailure: true, Name: name, Count: 1,
				Message: fmt.Sprintf("controller %s: %s", name, strings.Join(troubles, "; ")),
			})
		}
	}
	return items
}

var nodeProblems = map[queryv1.NodeProblemKind]struct {
	isFailure     bool
	reason, words string
}{
	queryv1.NodeProblemKind_NODE_PROBLEM_KIND_DOWN:           {true, "down", "down"},
	queryv1.NodeProblemKind_NODE_PROBLEM_KIND_NOT_RESPONDING: {true, "not_responding", "not responding"},
	queryv1.NodeProblemKind_NODE_PROBLEM_KIND_DRAINED:        {false, "drained", "drained or draining"},
	queryv1.NodeProblemKind_NODE_PROBLEM_KIND_DEGRADED:       {false, "degraded", "degraded"},
}

func listNodes(problems []*queryv1.NodeProblem, viewer *privacy.Viewer) []*apiv1.AttentionItem {
	var items []*apiv1.AttentionItem
	for _, problem := range problems {
		kind := nodeProblems[problem.Kind]
		item := &apiv1.AttentionItem{
			Kind: apiv1.AttentionItem_KIND_NODES, IsFailure: kind.isFailure, Reason: kind.reason, Count: problem.Count,
			Message: textfmt.Plural(problem.Count, "node") + " " + kind.words,
		}
		for _, node := range problem.Newest {
			example := &apiv1.AttentionExample{Name: node.Name, Message: viewer.Text(node.Reason), Since: node.Since}
			item.Examples = append(item.Examples, example)
		}
		items = append(items, item)
	}
	return items
}

func listPools(failing []*apiv1.PoolStatus, viewer *privacy.Viewer) []*apiv1.AttentionItem {
	var messages []string
	for _, pool := range failing {
		messages = append(messages, fmt.Sprintf("pool %s backs off after %s: %s",
			pool.Name, textfmt.Plural(pool.Failures, "failed request"), viewer.Text(pool.FailureMessage)))
	}
	items := listMessages(apiv1.AttentionItem_KIND_POOL, messages)
	for i, pool := range failing[:min(len(failing), maxMatters)] {
		items[i].Name = pool.Name
	}
	return items
}

// describeUpgrade returns the step of an unfinished upgrade that comes next, if there is one.
func describeUpgrade(cluster *apiv1.GetClusterResponse, otherAgents uint32) []string {
	versions := map[string]bool{}
	supported := uint32(math.MaxUint32)
	for _, member := range cluster.Members {
		if member.Version != "" {
			versions[member.Version] = true
		}
		supported = min(supported, member.SupportedLevel)
	}
	var step string
	switch {
	case len(versions) > 1:
		step = "the controllers run different versions"
	case otherAgents > 0:
		step = "the version of " + textfmt.Plural(otherAgents, "agent") + " differs from that of the controllers"
	case len(versions) == 1 && supported > cluster.Level:
		step = fmt.Sprintf("the feature level is %d, but every controller supports %d", cluster.Level, supported)
	default:
		return nil
	}
	return []string{step + "; `muster cluster upgrade` shows the next step"}
}
