package sacctmgr

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// keyword is a word that may be shortened to its first letters.
type keyword struct {
	name  string
	least int
	// means is the spelling that the rest of the package uses; empty means name.
	means string
	// tres is set for an old keyword that stands for one TRES of a list: GrpCPUs=4 is GrpTRES=cpu=4.
	tres string
}

// keywords are tried in order.
var keywords = []keyword{
	{"names", 1, "name", ""}, {"accounts", 2, "account", ""}, {"acct", 4, "account", ""}, {"users", 1, "user", ""},
	{"clusters", 1, "cluster", ""}, {"format", 2, "", ""}, {"fairshare", 1, "", ""}, {"shares", 1, "", ""},
	{"descriptions", 3, "description", ""}, {"organizations", 1, "organization", ""}, {"parents", 3, "parent", ""},
	{"partitions", 4, "partition", ""}, {"defaultaccount", 8, "", ""}, {"defaultqos", 8, "", ""}, {"adminlevel", 2, "", ""},
	{"qoslevel", 1, "qos", ""}, {"rawusage", 4, "", ""}, {"priority", 3, "", ""}, {"flags", 2, "", ""}, {"gracetime", 3, "", ""},
	{"preemptmode", 8, "", ""}, {"preemptexempttime", 8, "", ""}, {"usagefactor", 6, "", ""},
	{"grpjobs", 4, "", ""}, {"grpsubmitjobs", 4, "", ""}, {"grptres", 4, "", ""}, {"grptresmins", 8, "", ""},
	{"maxjobs", 4, "", ""}, {"maxjobsperuser", 11, "", ""}, {"maxjobsperaccount", 11, "", ""},
	{"maxsubmitjobs", 4, "", ""}, {"maxsubmitjobsperuser", 17, "", ""}, {"maxsubmitjobsperaccount", 17, "", ""},
	{"maxtres", 4, "", ""}, {"maxtresperjob", 11, "", ""}, {"maxtresperuser", 11, "", ""}, {"maxtresperaccount", 11, "", ""},
	{"maxwalldurationperjob", 4, "maxwall", ""}, {"maxtrespernode", 11, "", ""}, {"maxtresminsperjob", 8, "", ""},
	{"mintresperjob", 4, "", ""}, {"grptresrunmins", 8, "", ""}, {"grpwall", 4, "", ""},
	{"grpcpus", 4, "grptres", "cpu"}, {"grpnodes", 4, "grptres", "node"}, {"grpmemory", 4, "grptres", "mem"},
	{"grpcpumins", 7, "grptresmins", "cpu"}, {"grpcpurunmins", 7, "grptresrunmins", "cpu"}, {"maxcpuminsperjob", 7, "maxtresmins", "cpu"},
	{"maxcpusperjob", 4, "maxtres", "cpu"}, {"maxnodesperjob", 4, "maxtres", "node"},
	{"maxcpusperuser", 11, "maxtresperuser", "cpu"}, {"maxnodesperuser", 12, "maxtresperuser", "node"},
}

// flagWords are the words without a value.
var flagWords = []keyword{
	{"withassoc", 5, "", ""}, {"withcoordinators", 5, "withcoord", ""}, {"withsubaccounts", 5, "", ""}, {"onlydefaults", 5, "", ""},
	{"tree", 4, "", ""}, {"rawqos", 6, "", ""}, {"wolimits", 3, "", ""},
	// These ask for what happens anyway: nothing deleted is kept, and a user's line shows no inherited limit.
	{"withdeleted", 5, "", ""}, {"woplimits", 4, "", ""}, {"wopinfo", 4, "", ""}, {"withrawqoslevel", 5, "rawqos", ""},
}

// findKeyword returns the keyword that a lower-case word abbreviates.
func findKeyword(list []keyword, word string) (keyword, bool) {
	for _, each := range list {
		if len(word) >= each.least && strings.HasPrefix(each.name, word) {
			each.means = cmp.Or(each.means, each.name)
			return each, true
		}
	}
	return keyword{}, false
}

// spellOut replaces an abbreviated or old key. An unknown key stays, to be refused by name.
func spellOut(a assignment) assignment {
	if known, ok := findKeyword(keywords, a.key); ok {
		a.key = known.means
		if known.tres != "" {
			a.value = known.tres + "=" + a.value
		}
	}
	return a
}

// respellFields replaces the names after format= that are not the beginning of a header but of another name of a column.
func respellFields(fields string, columns []column) string {
	items := strings.Split(fields, ",")
	for i, item := range items {
		name, _, _ := strings.Cut(item, "%")
		if header := findHeader(strings.ToLower(strings.TrimSpace(name)), columns); header != "" {
			items[i] = header + item[len(name):]
		}
	}
	return strings.Join(items, ",")
}

func findHeader(name string, columns []column) string {
	if header := spelled[name]; header != "" {
		return header
	}
	if slices.ContainsFunc(columns, func(c column) bool { return strings.HasPrefix(strings.ToLower(c.Name), name) }) {
		return ""
	}
	if name == "name" {
		return columns[0].Name
	}
	for _, other := range slices.Sorted(maps.Keys(spelled)) {
		if strings.HasPrefix(other, name) {
			return spelled[other]
		}
	}
	return ""
}

// singleTresColumns are the columns of older releases, each of which shows one TRES of a list.
func singleTresColumns(columns []column) []column {
	var singles []column
	for _, old := range []struct{ name, list, tres string }{
		{"GrpCPUs", "GrpTRES", "cpu"}, {"GrpNodes", "GrpTRES", "node"}, {"GrpMem", "GrpTRES", "mem"}, {"GrpCPUMins", "GrpTRESMins", "cpu"},
		{"MaxCPUs", "MaxTRES", "cpu"}, {"MaxNodes", "MaxTRES", "node"}, {"MaxCPUMins", "MaxTRESMins", "cpu"},
		{"MaxCPUsPU", "MaxTRESPU", "cpu"}, {"MaxNodesPU", "MaxTRESPU", "node"},
	} {
		list := columns[slices.IndexFunc(columns, func(c column) bool { return c.Name == old.list })]
		singles = append(singles, column{Name: old.name, Width: max(8, len(old.name)), Value: func(r *row) string {
			for item := range strings.SplitSeq(list.Value(r), ",") {
				if amount, found := strings.CutPrefix(item, old.tres+"="); found {
					return amount
				}
			}
			return ""
		}})
	}
	return singles
}
