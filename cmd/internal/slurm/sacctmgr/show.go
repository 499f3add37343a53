package sacctmgr

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// row is a line of any listing: an account, a user in one, a user, or a quality of service.
type row struct {
	cluster string
	account *apiv1.Account
	member  *apiv1.Membership
	user    *apiv1.User
	qos     *apiv1.Qos
	// allowedQos is the association's QOS list, inherited or its own.
	allowedQos []string
	// userLimits are the per-user limits in force, inherited or its own; nil if only its own are to be shown.
	userLimits *apiv1.Limits
	// depth in the tree, for the listing as one.
	depth int
}

type column = format.Named[*row]

func blank(name string, width int) column {
	return column{Name: name, Width: width, Value: func(*row) string { return "" }}
}

// amount writes a limit as an item of a TRES list; "" if it is not set.
func amount[N uint32 | uint64](format string, n *N) string {
	if n == nil {
		return ""
	}
	return fmt.Sprintf(format, *n)
}

func list(items ...string) string {
	return strings.Join(slices.DeleteFunc(items, func(item string) bool { return item == "" }), ",")
}

// These write some limits of l, which is not nil.
func together(l *apiv1.Limits) string {
	return list(amount("cpu=%d", l.Cpus), amount("mem=%dM", l.MemoryMb), amount("node=%d", l.Nodes), amount("gres/gpu=%d", l.Gpus))
}

func ofJob(l *apiv1.Limits) string {
	return list(amount("cpu=%d", l.JobCpus), amount("node=%d", l.JobNodes), amount("gres/gpu=%d", l.JobGpus))
}

func inMinutes(l *apiv1.Limits) string {
	return list(amount("cpu=%d", l.CpuMinutes), amount("gres/gpu=%d", l.GpuMinutes))
}

func leastOfJob(l *apiv1.Limits) string {
	return list(amount("cpu=%d", l.JobMinCpus), amount("node=%d", l.JobMinNodes), amount("gres/gpu=%d", l.JobMinGpus))
}

func ofNode(l *apiv1.Limits) string {
	return list(amount("cpu=%d", l.NodeCpus), amount("mem=%dM", l.NodeMemoryMb), amount("gres/gpu=%d", l.NodeGpus))
}

func minutesOfJob(l *apiv1.Limits) string {
	return list(amount("cpu=%d", l.JobCpuMinutes), amount("gres/gpu=%d", l.JobGpuMinutes))
}

func minutesOfRunning(l *apiv1.Limits) string {
	return list(amount("cpu=%d", l.RunningCpuMinutes), amount("gres/gpu=%d", l.RunningGpuMinutes))
}

func totalWallOf(l *apiv1.Limits) string { return duration(l.WallS) }
func jobsOf(l *apiv1.Limits) string      { return amount("%d", l.Jobs) }
func submittedOf(l *apiv1.Limits) string { return amount("%d", l.Submitted) }
func wallOf(l *apiv1.Limits) string      { return duration(l.JobTimeS) }

func duration(seconds *uint32) string {
	if seconds == nil {
		return ""
	}
	return value.Padded(int64(*seconds))
}

// group are the limits for all jobs of an account, or a user in one; each are those of a user.
func (r *row) group() *apiv1.Limits {
	if r.member != nil {
		return r.member.Limits
	}
	return r.account.GetLimits()
}

func (r *row) each() *apiv1.Limits {
	if r.userLimits != nil {
		return r.userLimits
	}
	if r.member != nil {
		return r.member.Limits
	}
	return r.account.GetUserLimits()
}

func limit(name string, width int, of func(*row) *apiv1.Limits, write func(*apiv1.Limits) string) column {
	return column{Name: name, Width: width, Value: func(r *row) string { return write(cmp.Or(of(r), &apiv1.Limits{})) }}
}

// groupCounts is group for the numbers of jobs.
func (r *row) groupCounts() *apiv1.Limits {
	if r.member != nil {
		return groupCountsOf(r.member)
	}
	return r.group()
}

func groupCountsOf(m *apiv1.Membership) *apiv1.Limits {
	return &apiv1.Limits{Jobs: m.GroupJobs, Submitted: m.GroupSubmitted}
}

// preemptModeOf returns the PreemptMode of a QOS; empty for the cluster's.
func preemptModeOf(q *apiv1.Qos) string {
	if q.PreemptWithin {
		return strings.TrimSuffix("within,"+q.PreemptMode, ",")
	}
	return q.PreemptMode
}

func associationColumns() []column {
	return []column{
		{Name: "Cluster", Width: 10, Value: func(r *row) string { return r.cluster }},
		{Name: "Account", Width: 10, Value: func(r *row) string { return r.account.GetName() }},
		{Name: "User", Width: 10, Value: func(r *row) string { return r.member.GetUser() }},
		blank("Partition", 10),
		{Name: "ParentName", Width: 10, Value: func(r *row) string {
			if r.member != nil {
				return ""
			}
			return parentOf(r.account)
		}},
		{Name: "Share", Width: 9, Value: func(r *row) string {
			if r.member != nil {
				return fmt.Sprint(max(1, r.member.Shares))
			}
			return fmt.Sprint(max(1, r.account.GetShares()))
		}},
		blank("Priority", 10),
		limit("GrpJobs", 7, (*row).groupCounts, jobsOf), limit("GrpTRES", 13, (*row).group, together), limit("GrpSubmit", 9, (*row).groupCounts, submittedOf),
		limit("GrpWall", 11, (*row).group, totalWallOf), limit("GrpTRESMins", 13, (*row).group, inMinutes), limit("MaxJobs", 7, (*row).each, jobsOf),
		limit("MaxTRES", 13, (*row).each, ofJob),
		limit("MaxTRESPerNode", 14, (*row).each, ofNode), limit("MaxSubmit", 9, (*row).each, submittedOf),
		limit("MaxWall", 11, (*row).each, wallOf),
		limit("MaxTRESMins", 13, (*row).each, minutesOfJob),
		{Name: "QOS", Width: 20, Value: func(r *row) string { return strings.Join(r.allowedQos, ",") }},
		{Name: "Def QOS", Width: 9, Value: func(r *row) string {
			if r.member != nil {
				return r.member.DefaultQos
			}
			return r.account.GetDefaultQos()
		}},
		limit("GrpTRESRunMin", 13, (*row).group, minutesOfRunning),
		limit("MaxTRESPU", 13, (*row).each, together), limit("MinTRES", 13, (*row).each, leastOfJob),
	}
}

const associations = "Cluster,Account,User,Partition,Share,Priority,GrpJobs,GrpTRES,GrpSubmit,GrpWall,GrpTRESMins,MaxJobs,MaxTRES,MaxTRESPerNode,MaxSubmit,MaxWall,MaxTRESMins,QOS,Def QOS,GrpTRESRunMin"

// associationFields are what withassoc adds to the usual fields of an entity.
var associationFields = map[string]string{
	"users": ",Cluster,Account,Partition,Share,Priority,MaxJobs,MaxNodes,MaxCPUs,MaxSubmit,MaxWall,MaxCPUMins,QOS,Def QOS",
	"accounts": ",Cluster,ParentName,User,Share,Priority,GrpJobs,GrpNodes,GrpCPUs,GrpMem,GrpSubmit,GrpWall,GrpCPUMins," +
		"MaxJobs,MaxNodes,MaxCPUs,MaxSubmit,MaxWall,MaxCPUMins,QOS,Def QOS",
}

func accountColumns() []column {
	return append([]column{
		{Name: "Account", Width: 10, Value: func(r *row) string { return r.account.GetName() }},
		{Name: "Descr", Width: 20, Value: func(r *row) string { return r.account.GetDescription() }},
		{Name: "Org", Width: 20, Value: func(r *row) string { return r.account.GetOrganization() }},
	}, associationColumns()...)
}

func userColumns() []column {
	return append([]column{
		{Name: "User", Width: 10, Value: func(r *row) string { return r.user.GetName() }},
		{Name: "Def Acct", Width: 10, Value: func(r *row) string { return r.user.GetDefaultAccount() }},
		{Name: "Admin", Width: 9, Value: func(r *row) string {
			if r.user.GetName() == root {
				return "Administrator"
			}
			if r.user.GetAdminLevel() == apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR {
				return "Operator"
			}
			return "None"
		}},
	}, associationColumns()...)
}

func qosColumns() []column {
	all, user, account := func(r *row) *apiv1.Limits { return r.qos.Limits }, func(r *row) *apiv1.Limits { return r.qos.UserLimits },
		func(r *row) *apiv1.Limits { return r.qos.AccountLimits }
	return []column{
		{Name: "Name", Width: 10, Value: func(r *row) string { return r.qos.Name }},
		{Name: "Descr", Width: 20, Value: func(r *row) string { return r.qos.Description }},
		{Name: "Priority", Width: 10, Value: func(r *row) string { return fmt.Sprint(r.qos.Priority) }},
		{Name: "GraceTime", Width: 10, Value: func(r *row) string { return value.Padded(int64(r.qos.PreemptGraceS)) }},
		{Name: "Preempt", Width: 10, Value: func(r *row) string { return strings.Join(r.qos.Preempts, ",") }},
		{Name: "PreemptExemptTime", Width: 19, Value: func(r *row) string { return duration(r.qos.PreemptExemptS) }},
		{Name: "PreemptMode", Width: 11, Value: func(r *row) string { return cmp.Or(preemptModeOf(r.qos), "cluster") }},
		{Name: "Flags", Width: 40, Value: func(r *row) string { return map[bool]string{true: "DenyOnLimit"}[r.qos.DenyOnLimit] }},
		blank("UsageThres", 10),
		{Name: "UsageFactor", Width: 11, Value: func(r *row) string {
			factor := uint32(1000)
			if r.qos.UsageFactor != nil {
				factor = *r.qos.UsageFactor
			}
			return fmt.Sprintf("%.6f", float64(factor)/1000)
		}},
		limit("GrpTRES", 13, all, together), limit("GrpTRESMins", 13, all, inMinutes),
		limit("GrpTRESRunMins", 13, all, minutesOfRunning), limit("GrpJobs", 7, all, jobsOf),
		limit("GrpSubmit", 9, all, submittedOf),
		limit("GrpWall", 11, all, totalWallOf), limit("MaxTRES", 13, all, ofJob),
		limit("MaxTRESPerNode", 14, all, ofNode),
		limit("MaxTRESMins", 13, all, minutesOfJob),
		limit("MaxWall", 11, all, wallOf), limit("MaxTRESPU", 13, user, together), limit("MaxJobsPU", 9, user, jobsOf), limit("MaxSubmitPU", 11, user, submittedOf),
		limit("MaxTRESPA", 13, account, together), limit("MaxJobsPA", 9, account, jobsOf), limit("MaxSubmitPA", 11, account, submittedOf),
		limit("MinTRES", 13, all, leastOfJob),
	}
}

const qualities = "Name,Priority,GraceTime,Preempt,PreemptExemptTime,PreemptMode,Flags,UsageThres,UsageFactor,GrpTRES,GrpTRESMins,GrpTRESRunMins,GrpJobs,GrpSubmit," +
	"GrpWall,MaxTRES,MaxTRESPerNode,MaxTRESMins,MaxWall,MaxTRESPU,MaxJobsPU,MaxSubmitPU,MaxTRESPA," +
	"MaxTRESRunMinsPA,MaxTRESRunMinsPU,MaxJobsPA,MaxSubmitPA,MinTRES"

// spelled are other names of columns, as people write them after format=.
var spelled = map[string]string{
	"description": "Descr", "organization": "Org", "defaultaccount": "Def Acct", "defacct": "Def Acct", "adminlevel": "Admin", "fairshare": "Share",
	"defaultqos": "Def QOS", "defqos": "Def QOS", "parent": "ParentName", "parentname": "ParentName", "maxtresperjob": "MaxTRES", "maxwalldurationperjob": "MaxWall",
	"maxsubmitjobs": "MaxSubmit", "grpsubmitjobs": "GrpSubmit", "maxtresperuser": "MaxTRESPU", "maxjobsperuser": "MaxJobsPU",
	"maxsubmitjobsperuser": "MaxSubmitPU", "maxtresperaccount": "MaxTRESPA", "maxjobsperaccount": "MaxJobsPA", "maxsubmitjobsperaccount": "MaxSubmitPA",
	"qoslevel": "QOS", "coordinators": "Coord Accounts", "acct": "Account", "accounts": "Account", "users": "User", "clusters": "Cluster", "shares": "Share",
	"grpmemory": "GrpMem", "maxcpusperjob": "MaxCPUs", "maxnodesperjob": "MaxNodes", "maxcpuminsperjob": "MaxCPUMins", "maxcpusperuser": "MaxCPUsPU",
	"maxnodesperuser": "MaxNodesPU", "maxtresminsperjob": "MaxTRESMins", "grptresrunmins": "GrpTRESRunMin",
	"defaultwckey": "Def WCKey", "minpriothreshold": "MinPrioThres", "maxjobsaccrueperaccount": "MaxJobsAccruePA",
	"maxjobsaccrueperuser": "MaxJobsAccruePU", "mintresperjob": "MinTRES", "maxsubmitjobspu": "MaxSubmitPU", "maxsubmitjobspa": "MaxSubmitPA",
	"usagethreshold": "UsageThres", "maxtrespj": "MaxTRES", "maxtrespn": "MaxTRESPerNode",
}

// show prints a listing.
func (c *call) show(entity string, w *spec) int {
	fields, custom := take(&w.where, "format", "fields")
	c.showRootUser()
	if err := c.resolveConditions(entity, w); err != nil {
		fmt.Fprintf(c.s.Stderr, " %v\n", err)
		return 1
	}
	with := c.options.Has("associations") || slices.Contains(w.flags, "withassoc")
	var rows []*row
	var columns []column
	var usual string
	switch entity {
	case "accounts":
		rows, columns, usual = c.accountRows(w), accountColumns(), "Account,Descr,Org"
	case "users":
		rows, columns, usual = c.userRows(w), userColumns(), "User,Def Acct,Admin"
	case "qos":
		columns, usual = qosColumns(), qualities
		for _, q := range c.qosWithNormal() {
			if w.selects(q.Name) {
				rows = append(rows, &row{qos: q})
			}
		}
	case "clusters":
		columns, usual = c.clusterColumns(), "Cluster,ControlHost,ControlPort,RPC,Share,GrpJobs,GrpTRES,GrpSubmit,MaxJobs,MaxTRES,MaxSubmit,MaxWall,QOS,Def QOS"
		if w.selects(strings.ToLower(c.cluster.ClusterName())) {
			rows = []*row{{cluster: c.cluster.ClusterName(), account: c.account(root)}}
		}
	default:
		rows, columns, usual = c.associationRows(), associationColumns(), associations
		if slices.Contains(w.flags, "tree") {
			columns[1].Width = -20
			columns[1].Value = func(r *row) string { return strings.Repeat(" ", r.depth) + r.account.GetName() }
		}
	}
	for _, r := range rows {
		r.allowedQos = c.effectiveQos(r.account, r.member)
		if !slices.Contains(w.flags, "woplimits") {
			r.userLimits = c.effectiveUserLimits(r.account, r.member)
		}
	}
	if entity != "qos" {
		rows = c.filterAssociations(w, rows)
	}
	if w.matchesNothing {
		rows = nil
	}
	columns = slices.Concat(columns, singleTresColumns(columns), unsetColumns())
	if entity == "accounts" || entity == "users" {
		rows = selectListedRows(rows, with)
		columns = append(columns, c.coordinatorColumn(entity))
		if slices.Contains(w.flags, "withcoord") {
			usual += ",Coord Accounts"
		}
	}
	if with {
		usual += associationFields[entity]
	}
	if entity == "associations" && slices.Contains(w.flags, "wolimits") {
		usual = "Cluster,Account,User,Partition"
	}
	if len(w.where) > 0 {
		fmt.Fprintf(c.s.Stderr, " Unknown condition: %s=%s\n", w.where[0].key, w.where[0].value)
		return 1
	}
	if c.options.Has("json") {
		return c.json(entity, rows)
	}
	if custom {
		usual = respellFields(fields, columns)
	}
	layout, err := format.NewList(columns, usual, c.options)
	if err != nil {
		fmt.Fprintln(c.s.Stderr, strings.Replace(err.Error(), "Invalid field requested:", "Unknown field", 1))
		return 1
	}
	if err := layout.Write(c.s.Stdout, rows); err != nil {
		return c.s.Wrong(err)
	}
	return 0
}

func (c *call) accountRows(w *spec) (rows []*row) {
	accounts := slices.Clone(c.have.Accounts)
	slices.SortFunc(accounts, func(a, b *apiv1.Account) int { return strings.Compare(a.Name, b.Name) })
	for _, a := range accounts {
		if !w.selects(a.Name) {
			continue
		}
		rows = append(rows, &row{cluster: c.cluster.ClusterName(), account: a})
		for _, m := range a.Users {
			rows = append(rows, &row{cluster: c.cluster.ClusterName(), account: a, member: m})
		}
	}
	return rows
}

// userRows returns a row for each association of a user, or one without an account.
func (c *call) userRows(w *spec) (rows []*row) {
	associations := groupByUser(c.have.Accounts)
	for _, u := range c.have.Users {
		if !w.selects(u.Name) {
			continue
		}
		for _, r := range associations[u.Name] {
			r.cluster, r.user = c.cluster.ClusterName(), u
			rows = append(rows, r)
		}
		if len(associations[u.Name]) == 0 {
			rows = append(rows, &row{user: u})
		}
	}
	return rows
}

// selectListedRows returns the rows of associations if they are asked for, and otherwise one row for each account or user.
func selectListedRows(rows []*row, withAssociations bool) []*row {
	if withAssociations {
		return rows
	}
	for i, r := range rows {
		if r.user != nil {
			rows[i] = &row{user: r.user}
		} else if r.member != nil {
			rows[i] = &row{cluster: r.cluster, account: r.account}
		}
	}
	return slices.CompactFunc(rows, func(a, b *row) bool { return a.user == b.user && a.account == b.account })
}

// associationRows walks the tree: an account, its users, then the accounts below it.
func (c *call) associationRows() (rows []*row) {
	children := groupByParent(c.have.Accounts)
	var walk func(a *apiv1.Account, depth int)
	walk = func(a *apiv1.Account, depth int) {
		rows = append(rows, &row{cluster: c.cluster.ClusterName(), account: a, depth: depth})
		for _, m := range a.Users {
			rows = append(rows, &row{cluster: c.cluster.ClusterName(), account: a, member: m, depth: depth + 1})
		}
		for _, below := range children[a.Name] {
			walk(below, depth+1)
		}
	}
	walk(c.account(root), 0)
	return rows
}

// json writes records as Muster's API has them.
func (c *call) json(entity string, rows []*row) int {
	var records []proto.Message
	for _, r := range rows {
		switch entity {
		case "users":
			records = append(records, r.user)
		case "qos":
			records = append(records, r.qos)
		case "clusters":
			cluster := proto.CloneOf(r.account) // The cluster's limits are those of the root account.
			cluster.Name, cluster.Description = r.cluster, ""
			records = append(records, cluster)
		default:
			records = append(records, r.account)
		}
	}
	records = slices.Compact(records)
	all := make([]json.RawMessage, 0, len(records))
	for _, r := range records {
		text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(r)
		if err != nil {
			return c.s.Wrong(err)
		}
		all = append(all, text)
	}
	return document.Print(c.s, c.cluster.ClusterName(), document.Object{{Key: entity, Value: all}})
}
