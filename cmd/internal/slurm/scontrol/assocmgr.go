package scontrol

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// assocFilter is the conditions of "show assoc_mgr". An empty list selects all.
type assocFilter struct{ accounts, users, qos, sections []string }

func parseAssocFilter(words []string) (f assocFilter, err error) {
	list, err := assignments(words)
	for _, a := range list {
		names := strings.Split(a.text, ",")
		switch {
		case strings.HasPrefix("accounts", a.key):
			f.accounts = strings.Split(strings.ToLower(a.text), ",")
		case strings.HasPrefix("users", a.key):
			f.users = names
		case strings.HasPrefix("qos", a.key):
			f.qos = names
		case strings.HasPrefix("flags", a.key):
			f.sections = strings.Split(strings.ToLower(a.text), ",")
		default:
			return f, fmt.Errorf("Invalid input: %s; assoc_mgr takes accounts=, users=, qos= and flags=assoc,qos", a.key)
		}
	}
	return f, err
}

func selects(list []string, name string) bool { return len(list) == 0 || slices.Contains(list, name) }

// showAssocMgr writes each limit of associations and QOS as LIMIT(USED), with N for no limit.
func showAssocMgr(ctx context.Context, c *call, _ string) error {
	filter, err := parseAssocFilter(c.words[1:])
	if err != nil {
		return err
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	answer, err := cluster.Accounts().ListShares(ctx, &apiv1.ListSharesRequest{Limits: true, Accounts: filter.accounts, Users: filter.users})
	if err != nil {
		return c.fail(fetch.Error("slurm_load_assoc_mgr_info", err))
	}
	var associations, qos [][]string
	for _, l := range answer.GetLimits() {
		switch {
		case l.Qos == "" && selects(filter.accounts, l.Account) && selects(filter.users, l.User):
			head := fmt.Sprintf("ClusterName=%s Account=%s UserName=%s Partition=", cluster.ClusterName(), l.Account, l.User)
			associations = append(associations, append([]string{head}, limitLines(l)...))
		case l.Qos == "" || !selects(filter.qos, l.Qos):
		case l.Account == "" && l.User == "":
			qos = append(qos, append([]string{"QOS=" + l.Qos}, limitLines(l)...))
		default:
			qos[len(qos)-1] = append(qos[len(qos)-1], memberLine(l))
		}
	}
	fmt.Fprint(c.s.Stdout, "Current Association Manager state\n\n")
	for _, section := range []struct {
		flag, title string
		records     [][]string
	}{{"assoc", "Association Records", associations}, {"qos", "QOS Records", qos}} {
		if selects(filter.sections, section.flag) {
			fmt.Fprintf(c.s.Stdout, "%s\n\n", section.title)
			if err := c.print(section.records); err != nil {
				return err
			}
		}
	}
	return nil
}

// ofLimit writes "LIMIT(USED)".
func ofLimit[N uint32 | uint64](limit, used *N) string {
	if limit == nil {
		return fmt.Sprintf("N(%d)", *used)
	}
	return fmt.Sprintf("%d(%d)", *limit, *used)
}

func tresOfLimits(l, used *apiv1.Limits) string {
	return fmt.Sprintf("cpu=%s,mem=%s,node=%s,gres/gpu=%s",
		ofLimit(l.Cpus, used.Cpus), ofLimit(l.MemoryMb, used.MemoryMb), ofLimit(l.Nodes, used.Nodes), ofLimit(l.Gpus, used.Gpus))
}

func limitsOf(entry *apiv1.LimitUse) *apiv1.Limits {
	if entry.Limits == nil {
		return &apiv1.Limits{}
	}
	return entry.Limits
}

// inMinutes converts seconds, which may be nil.
func inMinutes(seconds *uint32) *uint32 {
	if seconds == nil {
		return nil
	}
	return new(*seconds / 60)
}

// tresList writes those of some limits that are set, in the order cpu, mem, node, gres/gpu.
func tresList[N uint32 | uint64](limits ...*N) string {
	var items []string
	for i, name := range []string{"cpu", "mem", "node", "gres/gpu"} {
		if limits[i] != nil {
			items = append(items, fmt.Sprintf("%s=%d", name, *limits[i]))
		}
	}
	return strings.Join(items, ",")
}

func limitLines(entry *apiv1.LimitUse) []string {
	l, used := limitsOf(entry), entry.Used
	jobs, wall := "GrpJobs=%s GrpSubmitJobs=%s", ""
	if entry.User != "" {
		jobs = "MaxJobs=%s MaxSubmitJobs=%s"
	}
	if l.JobTimeS != nil {
		wall = fmt.Sprint(*l.JobTimeS / 60)
	}
	return []string{
		"    " + fmt.Sprintf(jobs, ofLimit(l.Jobs, used.Jobs), ofLimit(l.Submitted, used.Submitted)) + " GrpWall=" + ofLimit(inMinutes(l.WallS), inMinutes(used.WallS)),
		"    GrpTRES=" + tresOfLimits(l, used),
		"    GrpTRESMins=cpu=" + ofLimit(l.CpuMinutes, used.CpuMinutes) + ",gres/gpu=" + ofLimit(l.GpuMinutes, used.GpuMinutes),
		"    GrpTRESRunMins=cpu=" + ofLimit(l.RunningCpuMinutes, used.RunningCpuMinutes) + ",gres/gpu=" + ofLimit(l.RunningGpuMinutes, used.RunningGpuMinutes),
		"    MaxWallPJ=" + wall,
		"    MaxTRESPJ=" + tresList(l.JobCpus, nil, l.JobNodes, l.JobGpus),
		"    MaxTRESPN=" + tresList(l.NodeCpus, l.NodeMemoryMb, nil, l.NodeGpus),
		"    MaxTRESMinsPJ=" + tresList(l.JobCpuMinutes, nil, nil, l.JobGpuMinutes),
		"    MinTRESPJ=" + tresList(l.JobMinCpus, nil, l.JobMinNodes, l.JobMinGpus),
	}
}

// memberLine is the limits of a QOS on one user or account.
func memberLine(entry *apiv1.LimitUse) string {
	l, used := limitsOf(entry), entry.Used
	who, suffix := "User="+notation.Printable(entry.User), "PU"
	if entry.User == "" {
		who, suffix = "Account="+entry.Account, "PA"
	}
	return fmt.Sprintf("      %s MaxJobs%s=%s MaxSubmitJobs%[2]s=%[4]s MaxTRES%[2]s=%[5]s",
		who, suffix, ofLimit(l.Jobs, used.Jobs), ofLimit(l.Submitted, used.Submitted), tresOfLimits(l, used))
}
