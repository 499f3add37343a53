package slurmimport

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// neverS is a SuspendTime of -1 or INFINITE.
	neverS = math.MaxUint32
	// slurmResumeTimeoutS and slurmSuspendTimeoutS are Slurm's defaults.
	slurmResumeTimeoutS  = 60
	slurmSuspendTimeoutS = 30
)

// powerTimes has a time in seconds for each node for which a partition sets it, and the time of the other nodes.
type powerTimes struct {
	byNode map[string]uint32
	others uint32
}

func (t powerTimes) of(node string) uint32 { return cmp.Or(t.byNode[node], t.others) }

// poolDraft is a pool whose nodes are still being collected.
type poolDraft struct {
	pool        *apiv1.NodePool
	names, kept []string
}

// convertPools makes one pool of the nodes that Slurm powers and that agree in shape, times and kind.
func (im *importer) convertPools() {
	resume, suspend := im.globals.find("ResumeProgram"), im.globals.find("SuspendProgram")
	if resume.text() == "" || suspend.text() == "" {
		return
	}
	idleTimes := im.readPowerTimes("SuspendTime", neverS)
	bootTimeouts := im.readPowerTimes("ResumeTimeout", slurmResumeTimeoutS)
	releaseTimeouts := im.readPowerTimes("SuspendTimeout", slurmSuspendTimeoutS)
	excluded := im.readSuspendExclusions()
	resumeFail := im.globals.take("ResumeFailProgram").text()
	var drafts []*poolDraft
	var last *poolDraft
	for _, n := range im.nodes {
		nodeState := n.line.find("State").text()
		if strings.EqualFold(nodeState, "FUTURE") { // There is no machine yet, and Slurm does not power the node.
			continue
		}
		isCloud := strings.EqualFold(nodeState, "CLOUD")
		isKept := excluded[n.name] || idleTimes.of(n.name) == neverS
		if isKept && !isCloud {
			continue
		}
		if isCloud {
			n.line.take("State")
		}
		if n.options.RealMemory == "" {
			im.note(Changed, n.line[0], "without RealMemory the pool's shape has 1M of memory, and jobs that need more are refused; set its memory")
		}
		programs := &apiv1.ProgramsProvider{Resume: resume.value, Suspend: suspend.value, ResumeFail: resumeFail, Persistent: !isCloud}
		pool := &apiv1.NodePool{
			Shape: im.readShape(n), BootTimeoutS: bootTimeouts.of(n.name), ReleaseTimeoutS: releaseTimeouts.of(n.name),
			Provider: &apiv1.NodePool_Programs{Programs: programs},
		}
		if idleS := idleTimes.of(n.name); idleS != neverS {
			pool.IdleTimeS = idleS
		}
		if last == nil || !proto.Equal(last.pool, pool) { // Most nodes follow an equal one.
			i := slices.IndexFunc(drafts, func(draft *poolDraft) bool { return proto.Equal(draft.pool, pool) })
			if i < 0 {
				i, drafts = len(drafts), append(drafts, &poolDraft{pool: pool})
			}
			last = drafts[i]
		}
		last.names = append(last.names, n.name)
		if isKept {
			last.kept = append(last.kept, n.name)
		}
	}
	for _, draft := range drafts {
		draft.pool.Name = im.choosePoolName(draft.names[0])
		draft.pool.Nodes, draft.pool.KeepNodes = foldSet(draft.names), foldSet(draft.kept)
		im.cluster.NodePools = append(im.cluster.NodePools, draft.pool)
	}
	im.notePoolDifferences(resume, suspend)
}

func (im *importer) notePoolDifferences(resume, suspend *field) {
	pools := im.cluster.NodePools
	if len(pools) == 0 {
		im.note(NotNeeded, resume, "no node has State=CLOUD or a SuspendTime")
		im.note(NotNeeded, suspend, "no node has State=CLOUD or a SuspendTime")
		return
	}
	im.note(Changed, resume, `a new machine must run "muster join --name NODE -" with its token from the file $MUSTER_JOIN_TOKENS; `+
		"jobs stay pending until it has joined")
	im.note(Changed, suspend, "it is also called for faulty nodes, to replace them (max_replacements_per_hour); both programs must be on every controller")
	if slices.ContainsFunc(pools, func(pool *apiv1.NodePool) bool { return pool.GetPrograms().Persistent }) {
		im.note(Changed, suspend, "nodes without State=CLOUD are in persistent pools; join those that are running before applying the file")
	}
	if slices.ContainsFunc(pools, func(pool *apiv1.NodePool) bool { return pool.Shape.GpuType != "" }) {
		im.note(Changed, resume, "a machine that lacks its pool's shape is refused; give new machines the agents' options of this file")
	}
}

// readPowerTimes reads a key of partitions and of the cluster. As in Slurm, the highest value of a node's partitions holds.
func (im *importer) readPowerTimes(key string, defaultS uint32) powerTimes {
	times := powerTimes{byNode: map[string]uint32{}, others: cmp.Or(im.powerSeconds(im.globals.take(key)), defaultS)}
	for _, p := range im.cluster.Partitions {
		seconds := im.powerSeconds(im.partitionLines[p.Name].take(key))
		if seconds == 0 {
			continue
		}
		for _, name := range im.membersOf(p) {
			times.byNode[name] = max(times.byNode[name], seconds)
		}
	}
	return times
}

// powerSeconds returns 0 for a field that is nil or invalid, and 1 for Slurm's 0.
func (im *importer) powerSeconds(f *field) uint32 {
	switch {
	case f.text() == "0":
		return 1
	case f != nil && f.is("SuspendTime") && slices.Contains([]string{"-1", "infinite", "unlimited", "none"}, strings.ToLower(f.value)):
		return neverS
	}
	return im.number(f)
}

func (im *importer) membersOf(p *apiv1.Partition) []string {
	if p.Nodes != state.AllNodes {
		names, _ := notation.Expand(p.Nodes) // dropInvalid explains a list that cannot be read.
		return names
	}
	var names []string
	for _, n := range im.nodes {
		names = append(names, n.name)
	}
	return names
}

// countedList matches the first list of "n[1-8]:2,m[1-4],big", with its count if it has one.
var countedList = lazyregexp.New(`^([^:]+)(?::(\d+))?,?`)

// readSuspendExclusions returns the nodes that Slurm never suspends.
func (im *importer) readSuspendExclusions() map[string]bool {
	var names []string
	partitions := strings.Split(im.globals.take("SuspendExcParts").text(), ",")
	for _, p := range im.cluster.Partitions {
		if slices.Contains(partitions, p.Name) {
			names = append(names, im.membersOf(p)...)
		}
	}
	f := im.globals.take("SuspendExcNodes")
	for rest := f.text(); rest != ""; {
		match := countedList.FindStringSubmatch(rest)
		if match == nil {
			im.note(NotCarried, f, "%q is not of the form NODES or NODES:COUNT", rest)
			break
		}
		rest = rest[len(match[0]):]
		listed := im.expandWithNodeSets(f, match[1])
		if count, err := strconv.Atoi(match[2]); err == nil && count < len(listed) {
			listed = listed[:count]
			im.note(Changed, f, "the first nodes of a list with a count are kept, not any of them; see min_nodes")
		}
		names = append(names, listed...)
	}
	excluded := map[string]bool{}
	for _, name := range names {
		excluded[name] = true
	}
	return excluded
}

func (im *importer) expandWithNodeSets(f *field, list string) []string {
	listed, err := notation.Expand(list)
	if err != nil {
		im.note(NotCarried, f, "%v", err)
	}
	var names []string
	for _, name := range listed {
		if members, isSet := im.sets[name]; isSet {
			names = append(names, members...)
		} else {
			names = append(names, name)
		}
	}
	return names
}

// choosePoolName names a pool after its first node: "gpu" for gpu-001.
func (im *importer) choosePoolName(firstNode string) string {
	stem := strings.Map(func(r rune) rune {
		if strings.ContainsRune("abcdefghijklmnopqrstuvwxyz0123456789", r) {
			return r
		}
		return '-'
	}, strings.ToLower(firstNode[:min(len(firstNode), maxPoolStem)]))
	stem = cmp.Or(strings.Trim(stem, "0123456789-"), "pool")
	name := stem
	for i := 2; slices.ContainsFunc(im.cluster.NodePools, func(pool *apiv1.NodePool) bool { return pool.Name == name }); i++ {
		name = fmt.Sprintf("%s-%d", stem, i)
	}
	return name
}

// maxPoolStem leaves room for a number within the length of a pool's name.
const maxPoolStem = 24
