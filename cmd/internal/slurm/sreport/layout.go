package sreport

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
)

// row is one resource of a line.
type row struct {
	*line
	resource resource
}

type column = format.Named[row]

func writeReport(out io.Writer, q *query, u *usage) error {
	var rows []row
	for _, l := range buildLines(q, u) {
		for _, each := range q.resources {
			rows = append(rows, row{l, each})
		}
	}
	columns, fields := listColumns(q, u)
	for i, each := range columns { // A figure or a name is never cut, unless Format gives a width.
		for _, r := range rows {
			columns[i].Width = max(columns[i].Width, len(each.Value(r)))
		}
		if each.Name == "Account" && q.tree {
			columns[i].Width = -columns[i].Width
		}
	}
	layout, err := format.NewList(columns, cmp.Or(respellFields(q.fields), fields), q.options)
	if err != nil {
		return err
	}
	if !q.options.Has("noheader") {
		fmt.Fprint(out, formatTitle(q, u))
	}
	return layout.Write(out, rows)
}

// respellFields replaces the names in Format that are not the beginning of a header.
func respellFields(fields string) string {
	return strings.NewReplacer("tresname", "tres name", "planneddown", "plnd down", "accounts", "account", "reserved", "planned",
		"propername", "proper name").Replace(strings.ToLower(fields))
}

const stampLayout = "2006-01-02T15:04:05"

func formatTitle(q *query, u *usage) string {
	period := u.start.Format(stampLayout) + " - " + u.end.Add(-time.Second).Format(stampLayout)
	length := fmt.Sprintf(" (%.0f secs)", u.end.Sub(u.start).Seconds())
	resources := "CPU"
	if q.options.Has("tres") {
		resources = "TRES"
	}
	var name string
	legend := "Usage reported in " + resources + " " + q.unit.title
	if q.unit.name == "percent" {
		legend = "Usage reported in " + q.unit.title
	}
	switch q.report {
	case clusterUtilization:
		name, length = "Cluster Utilization", ""
	case reservationUtilization:
		name, length = "Reservation Utilization", ""
	case accountByUser:
		name = "Cluster/Account/User Utilization"
	case userByAccount:
		name = "Cluster/User/Account Utilization"
	case topUsers:
		name = fmt.Sprintf("Top %d Users", q.topCount)
	case jobSizes:
		name, legend = "Job Sizes", "Time reported in "+q.unit.title
		if q.jobCount {
			legend = "Units are in number of jobs ran"
		}
	}
	rule := strings.Repeat("-", 80)
	return fmt.Sprintf("%s\n%s %s%s\n%s\n%s\n", rule, name, period, length, legend, rule)
}

// listColumns returns a report's columns, and the names of those that it shows by default.
func listColumns(q *query, u *usage) ([]column, string) {
	timeColumn := func(name string, seconds func(row) float64) column {
		return column{Name: name, Width: 8, Value: func(r row) string { return q.unit.format(seconds(r), u.capacity[r.resource]) }}
	}
	used := func(r row) float64 { return r.used[r.resource] }
	notKept := func(row) float64 { return 0 }
	cluster := column{Name: "Cluster", Width: 9, Value: func(row) string { return u.cluster }}
	columns := []column{cluster, {Name: "TRES Name", Width: 14, Value: func(r row) string { return resourceNames[r.resource] }}}
	tres, energy := "", ",Energy"
	if q.options.Has("tres") {
		tres, energy = "TRES Name,", ""
	}
	if q.report == clusterUtilization {
		down := func(r row) float64 { return u.down[r.resource] }
		idle := func(r row) float64 { return max(0, u.capacity[r.resource]-used(r)-down(r)) }
		return append(columns,
			timeColumn("Allocated", used), timeColumn("Down", down), timeColumn("PLND Down", notKept),
			timeColumn("Idle", idle), timeColumn("Planned", notKept),
			timeColumn("Reported", func(r row) float64 { return u.capacity[r.resource] }),
		), "Cluster," + tres + "Allocated,Down,PLND Down,Idle,Planned,Reported"
	}
	account := column{Name: "Account", Width: 15, Value: func(r row) string {
		if !q.tree {
			return strings.Join(r.accounts, ", ")
		}
		depth := len(r.path) - 1
		if r.user != "" {
			depth++
		}
		return strings.Repeat(" ", depth) + r.accounts[0]
	}}
	if q.report == jobSizes {
		account.Width = 9
		return append([]column{cluster, account}, listSizeColumns(q, u)...), "ALL"
	}
	columns = append(columns, account,
		column{Name: "Login", Width: 9, Value: func(r row) string { return r.user }},
		column{Name: "Proper Name", Width: 15, Value: func(row) string { return "" }},
		timeColumn("Used", used), timeColumn("Energy", notKept))
	if q.report == accountByUser {
		return columns, "Cluster,Account,Login,Proper Name," + tres + "Used" + energy
	}
	return columns, "Cluster,Login,Proper Name,Account," + tres + "Used" + energy
}

func listSizeColumns(q *query, u *usage) []column {
	var columns []column
	low := uint32(0)
	for class := range len(q.sizes) + 1 {
		name := fmt.Sprintf(">= %d CPUs", low)
		if class < len(q.sizes) {
			name, low = fmt.Sprintf("%d-%d CPUs", low, q.sizes[class]-1), q.sizes[class]
		}
		columns = append(columns, column{Name: name, Width: max(13, len(name)), Value: func(r row) string {
			if q.jobCount {
				return strconv.Itoa(r.bySize[class].jobs)
			}
			return q.unit.format(r.bySize[class].used[r.resource], r.used[r.resource])
		}})
	}
	total := column{Name: "Total Count", Width: 11, Value: func(r row) string {
		if !q.jobCount {
			return q.unit.format(r.used[r.resource], r.used[r.resource])
		}
		jobs := 0
		for _, class := range r.bySize {
			jobs += class.jobs
		}
		return strconv.Itoa(jobs)
	}}
	return append(columns, total, column{Name: "% of cluster", Width: 12, Value: func(r row) string {
		return formatPercent(r.used[r.resource], u.allocated[r.resource])
	}})
}
