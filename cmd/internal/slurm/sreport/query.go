package sreport

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
)

type report int

const (
	clusterUtilization report = iota
	accountByUser
	userByAccount
	topUsers
	jobSizes
	reservationUtilization
)

// reportNames have the fewest letters that select each report.
var reportNames = []struct {
	subject, name string
	least         int
	report        report
	// keys are the conditions that it takes beside the common ones.
	keys []string
}{
	{"cluster", "utilization", 2, clusterUtilization, nil},
	{"cluster", "accountutilizationbyuser", 1, accountByUser, []string{"accounts", "users", "tree"}},
	{"cluster", "userutilizationbyaccount", 2, userByAccount, []string{"accounts", "users"}},
	{"user", "topusage", 1, topUsers, []string{"accounts", "users", "topcount", "group"}},
	{"job", "sizesbyaccount", 1, jobSizes, []string{"accounts", "users", "grouping", "flatview", "printjobcount", "partitions", "nodes", "jobs", "gid"}},
	{"reservation", "utilization", 1, reservationUtilization, nil},
}

var commonKeys = []string{"start", "end", "format", "clusters", "all_clusters"}

// query is a parsed command line.
type query struct {
	options    *option.Set
	report     report
	start, end time.Time
	clusters   string
	fields     string
	resources  []resource
	unit       unit
	// accounts and users select jobs; empty means all.
	accounts, users []string
	topCount        uint32
	// partitions, nodes, jobs and gids select the jobs of the report of sizes in the same way.
	partitions, nodes []string
	jobs, gids        []uint32
	// sizes are the CPU counts at which the second and later size classes begin.
	sizes                               []uint32
	tree, groupAccounts, flat, jobCount bool
}

func parseQuery(options *option.Set, words []string, now time.Time) (*query, error) {
	today := time.Date(now.Year(), now.Month(), now.Day(), 0, 0, 0, 0, now.Location())
	q := &query{
		options: options, start: today.AddDate(0, 0, -1), end: today, clusters: options.Text("cluster"),
		topCount: 10, sizes: []uint32{50, 250, 500, 1000},
	}
	keys, err := q.selectReport(words)
	if err != nil {
		return nil, err
	}
	if q.unit, err = parseUnit(options.Text("time")); err != nil {
		return nil, err
	}
	if q.resources, err = parseResources(options.Text("tres")); err != nil {
		return nil, err
	}
	if q.report == jobSizes && len(q.resources) > 1 {
		return nil, errors.New("the report of job sizes takes one TRES")
	}
	for _, word := range words[2:] {
		key, text, _ := strings.Cut(word, "=")
		known := slices.IndexFunc(keys, func(name string) bool { return abbreviates(key, name, 1) })
		if known < 0 {
			return nil, fmt.Errorf("Unknown condition: %s; this report takes %s", word, strings.Join(keys, ", "))
		}
		if err := q.setCondition(keys[known], text, now); err != nil {
			return nil, fmt.Errorf("%s: %w", word, err)
		}
	}
	if !q.start.Before(q.end) {
		return nil, errors.New("Start must be before End, which defaults to the beginning of today; add End=now")
	}
	return q, nil
}

func abbreviates(word, name string, least int) bool {
	return len(word) >= least && strings.HasPrefix(name, strings.ToLower(word))
}

// selectReport returns the conditions that the named report takes.
func (q *query) selectReport(words []string) ([]string, error) {
	for _, each := range reportNames {
		if len(words) >= 2 && abbreviates(words[0], each.subject, 1) && abbreviates(words[1], each.name, each.least) {
			q.report = each.report
			return slices.Concat(each.keys, commonKeys), nil
		}
	}
	return nil, errors.New("name a report: cluster Utilization, cluster AccountUtilizationByUser, cluster UserUtilizationByAccount, " +
		"user TopUsage, job SizesByAccount or reservation Utilization")
}

func (q *query) setCondition(key, text string, now time.Time) (err error) {
	switch key {
	case "start":
		q.start, err = value.Moment(text, now, false)
	case "end":
		q.end, err = value.Moment(text, now, false)
	case "format":
		q.fields = text
	case "clusters":
		q.clusters = text
	case "all_clusters":
		q.clusters = "all"
	case "accounts":
		q.accounts = append(q.accounts, value.Items(strings.ToLower(text))...)
	case "users":
		q.users = append(q.users, value.Items(text)...)
	case "partitions":
		q.partitions = append(q.partitions, value.Items(text)...)
	case "nodes":
		q.nodes, err = value.Hosts(text)
	case "jobs":
		q.jobs, err = parseIDs(text)
	case "gid":
		q.gids, err = parseIDs(text)
	case "topcount":
		q.topCount, err = value.Count(text, 1)
	case "grouping":
		q.sizes, err = parseSizes(text)
	case "tree":
		q.tree = true
	case "group":
		q.groupAccounts = true
	case "flatview":
		q.flat = true
	case "printjobcount":
		q.jobCount = true
	}
	return err
}

func parseIDs(list string) ([]uint32, error) {
	var ids []uint32
	for _, word := range value.Items(list) {
		id, err := value.Count(word, 0)
		if err != nil {
			return nil, errors.New("give numeric ids, such as 17,18")
		}
		ids = append(ids, id)
	}
	return ids, nil
}

func parseSizes(list string) ([]uint32, error) {
	var sizes []uint32
	for word := range strings.SplitSeq(list, ",") {
		size, err := value.Count(word, 1)
		if err != nil {
			return nil, errors.New("give CPU counts, such as 8,64,512")
		}
		sizes = append(sizes, size)
	}
	slices.Sort(sizes)
	return slices.Compact(sizes), nil
}
