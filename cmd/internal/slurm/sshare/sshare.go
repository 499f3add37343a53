package sshare

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Table is the table of sshare.
func Table() *option.Table {
	const none, required, optional = option.None, option.Required, option.Optional
	return &option.Table{Options: []option.Option{
		{Long: "accounts", Short: 'A', Arity: required, List: true, Meta: "ACCOUNT,...", Help: "only these accounts, with your own use in them"},
		{Long: "all", Short: 'a', Arity: none, Help: "all users, not only you"},
		{Long: "cluster", Arity: required, Same: "clusters", Meta: "CLUSTER"},
		{Long: "clusters", Short: 'M', Arity: required, Meta: "NAMES", Help: "must name this cluster, or all"},
		{Long: "format", Short: 'o', Arity: required, List: true, Meta: "FIELDS", Help: "columns, with %WIDTH behind a name"},
		{Long: "help", Short: 'h', Arity: none, Help: "this text"},
		{Long: "helpformat", Short: 'e', Arity: none, Help: "names of columns"},
		{Long: "json", Arity: optional, Meta: "PARSER", Help: "everything, as JSON"},
		{Long: "long", Short: 'l', Arity: none, Help: "more columns"},
		{Long: "noheader", Short: 'n', Arity: none, Help: "no lines of headers"},
		{Long: "parsable", Short: 'p', Arity: none, Help: "columns with | after each"},
		{Long: "parsable2", Short: 'P', Arity: none, Help: "columns with | between them"},
		{Long: "partition", Short: 'm', Arity: none, Help: "add the column Partition, which is empty: associations hold in all partitions"},
		{Long: "usage", Arity: none, Help: "a short list of options"},
		{Long: "users", Short: 'u', Arity: required, List: true, Meta: "USER,...", Help: "only these users"},
		{Long: "Users", Short: 'U', Arity: none, Help: "lines of users only, without their accounts"},
		{Long: "verbose", Short: 'v', Arity: none, Help: "first list the options in force, on stderr"},
		{Long: "version", Short: 'V', Arity: none, Help: "the release of Slurm whose dialect is spoken"},
		{Long: "yaml", Same: "json", Arity: optional, Meta: "PARSER"},
	}}
}

const (
	usual = "Account,User,RawShares,NormShares,RawUsage,EffectvUsage,FairShare"
	long  = "Account,User,RawShares,NormShares,RawUsage,NormUsage,EffectvUsage,FairShare,LevelFS,GrpTRESMins,TRESRunMins"
)

// row is a line: a share, and where it stands.
type row struct {
	*apiv1.Share
	indent  int
	total   uint64
	cluster string
	// limitMinutes and runSeconds are set by addMinutes.
	limitMinutes, runSeconds []tresAmount
}

func ppm(n uint32) string { return fmt.Sprintf("%d.%06d", n/1e6, n%1e6) }

func columns() []format.Named[*row] {
	return []format.Named[*row]{
		{Name: "Account", Width: -20, Value: func(r *row) string { return strings.Repeat(" ", r.indent) + r.Account }},
		{Name: "User", Width: 10, Value: func(r *row) string { return r.User }},
		{Name: "RawShares", Width: 10, Value: func(r *row) string {
			if r.Parent == "" {
				return ""
			}
			return fmt.Sprint(r.Shares)
		}},
		{Name: "NormShares", Width: 11, Value: func(r *row) string {
			if r.Parent == "" {
				return ppm(0)
			}
			return ppm(r.NormalizedSharesPpm)
		}},
		{Name: "RawUsage", Width: 11, Value: func(r *row) string { return fmt.Sprint(r.Billed / 1000) }},
		{Name: "NormUsage", Width: 11, Value: func(r *row) string {
			if r.Parent == "" {
				return ""
			}
			return fmt.Sprintf("%.6f", float64(r.Billed)/float64(max(1, r.total)))
		}},
		{Name: "EffectvUsage", Width: 13, Value: func(r *row) string { return ppm(r.UsagePpm) }},
		{Name: "FairShare", Width: 10, Value: func(r *row) string {
			if r.User == "" {
				return ""
			}
			return ppm(r.FactorPpm)
		}},
		{Name: "LevelFS", Width: 10, Value: func(r *row) string {
			switch {
			case r.Parent == "":
				return ""
			case r.Level == ^uint32(0):
				return "inf"
			}
			return fmt.Sprintf("%d.%03d000", r.Level/1000, r.Level%1000)
		}},
		{Name: "Cluster", Width: 10, Value: func(r *row) string { return r.cluster }},
		{Name: "Partition", Width: 12, Value: func(*row) string { return "" }},
		{Name: "ID", Width: 6, Value: func(*row) string { return "0" }},
		{Name: "GrpTRESMins", Width: 30, Value: func(r *row) string { return formatAmounts(r.limitMinutes, 1) }},
		{Name: "TRESRunMins", Width: 30, Value: func(r *row) string { return formatAmounts(r.runSeconds, 60) }},
		{Name: "GrpTRESRaw", Width: 30, Value: func(r *row) string { return fmt.Sprintf("cpu=%d,gres/gpu=%d", r.CpuS/60, r.GpuS/60) }},
		{Name: "GPUSeconds", Width: 12, Value: func(r *row) string { return fmt.Sprint(r.GpuS) }},
		{Name: "CPUSeconds", Width: 12, Value: func(r *row) string { return fmt.Sprint(r.CpuS) }},
	}
}

// Run is the command.
func Run(ctx context.Context, s *session.Session) int {
	table := Table()
	o, err := table.ParseOptions(s.Args)
	if err != nil {
		return s.Wrong(err)
	}
	switch {
	case s.Texts(table, o, "", "Says who used how much of a share."):
		return 0
	case o.Has("helpformat"):
		format.NameList(s.Stdout, columns())
		return 0
	}
	fields := usual
	if o.Has("long") {
		fields = long
	}
	if o.Has("partition") {
		fields = strings.Replace(fields, "User,", "User,Partition,", 1)
	}
	if o.Has("verbose") {
		fmt.Fprint(s.Stderr, table.Describe(o))
	}
	layout, err := format.NewList(columns(), fields, o)
	if err == nil {
		err = document.ChooseParser(s, o)
	}
	if err != nil {
		return s.Wrong(err)
	}
	cluster, err := s.Cluster(ctx)
	if err != nil {
		return s.Fail(fetch.Error("slurm_associations_get_shares", err))
	}
	if list := o.Text("clusters"); !session.AsksFor(list, cluster) {
		return s.Wrong(session.UnknownCluster(list, cluster.ClusterName()))
	}
	answer, err := cluster.Accounts().ListShares(ctx, &apiv1.ListSharesRequest{})
	if err != nil {
		return s.Fail(fetch.Error("slurm_associations_get_shares", err))
	}
	rows := choose(s, o, answer.GetShares())
	for _, r := range rows {
		r.cluster = cluster.ClusterName()
	}
	if o.Has("json") || needsMinutes(cmp.Or(o.Text("format"), fields)) {
		if err := addMinutes(ctx, cluster, rows, answer.GetShares()); err != nil {
			return s.Fail(fetch.Error("slurm_associations_get_shares", err))
		}
	}
	if o.Has("json") {
		return document.Print(s, cluster.ClusterName(), document.Object{{Key: "shares", Value: document.Object{
			{Key: "shares", Value: objects(rows, cluster.ClusterName())}, {Key: "total_shares", Value: totalShares(rows)},
		}}})
	}
	if err := layout.Write(s.Stdout, rows); err != nil {
		return s.Wrong(err)
	}
	return 0
}

// choose picks the lines that were asked for: every account, and of the users only the caller unless others are named.
func choose(s *session.Session, o *option.Set, shares []*apiv1.Share) []*row {
	users := []string{s.UserName(s.UID)}
	if named := split(o.Text("users")); len(named) > 0 {
		users = named
	} else if o.Has("all") {
		users = nil
	}
	accounts, only := split(o.Text("accounts")), o.Has("Users")
	indentBelow := map[string]int{} // Only accounts that are listed indent the lines below them.
	rows := []*row{}
	for _, share := range shares {
		if share.User == "" && only || share.User != "" && len(users) > 0 && !slices.Contains(users, share.User) ||
			len(accounts) > 0 && !slices.Contains(accounts, share.Account) {
			continue
		}
		r := &row{Share: share, indent: indentBelow[share.Account], total: shares[0].Billed}
		if share.User == "" {
			r.indent = indentBelow[share.Parent]
			indentBelow[share.Account] = r.indent + 1
		}
		rows = append(rows, r)
	}
	return rows
}

func split(list string) []string {
	return strings.FieldsFunc(list, func(c rune) bool { return c == ',' || c == ' ' })
}

func totalShares(rows []*row) uint64 {
	var total uint64
	for _, r := range rows {
		total += uint64(r.Shares)
	}
	return total
}

func objects(rows []*row, cluster string) []document.Object {
	all := make([]document.Object, 0, len(rows))
	for _, r := range rows {
		kind := document.List("ASSOCIATION")
		name := r.Account
		if r.User != "" {
			kind, name = document.List("USER"), r.User
		}
		level := any(document.Infinite())
		if r.Level != ^uint32(0) {
			level = document.Number(float64(r.Level) / 1000)
		}
		all = append(all, document.Object{
			{Key: "name", Value: name}, {Key: "account", Value: r.Account}, {Key: "parent", Value: r.Parent}, {Key: "type", Value: kind},
			{Key: "shares", Value: document.Number(r.Shares)},
			{Key: "shares_normalized", Value: document.Number(float64(r.NormalizedSharesPpm) / 1e6)},
			{Key: "usage", Value: r.Billed / 1000}, {Key: "effective_usage", Value: document.Number(float64(r.UsagePpm) / 1e6)},
			{Key: "fairshare", Value: document.Object{{Key: "factor", Value: document.Number(float64(r.FactorPpm) / 1e6)}, {Key: "level", Value: level}}},
			{Key: "id", Value: 0}, {Key: "cluster", Value: cluster}, {Key: "partition", Value: ""},
			{Key: "usage_normalized", Value: document.Number(float64(r.Billed) / float64(max(1, r.total)))},
			{Key: "tres", Value: document.Object{
				{Key: "run_seconds", Value: amountObjects(r.runSeconds)}, {Key: "group_minutes", Value: amountObjects(r.limitMinutes)},
				{Key: "usage", Value: []document.Object{
					{{Key: "name", Value: "cpu"}, {Key: "value", Value: r.CpuS}}, {{Key: "name", Value: "gres/gpu"}, {Key: "value", Value: r.GpuS}},
				}},
			}},
			{Key: "gpu_seconds", Value: r.GpuS}, {Key: "cpu_seconds", Value: r.CpuS},
		})
	}
	return all
}
