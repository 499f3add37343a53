package sacctmgr

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/dumpfile"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// fileArguments are the words of dump and load.
type fileArguments struct {
	file, cluster string
	clean         bool
}

// parseFileArguments reads "dump CLUSTER [file=FILE]" and "load [file=]FILE [cluster=CLUSTER] [clean]".
func parseFileArguments(verb string, words []string) (fileArguments, error) {
	var arguments fileArguments
	for _, word := range words {
		key, text, hasKey := strings.Cut(word, "=")
		key = strings.ToLower(key)
		switch {
		case hasKey && key != "" && strings.HasPrefix("file", key):
			arguments.file = text
		case hasKey && key != "" && strings.HasPrefix("cluster", key):
			arguments.cluster = text
		case !hasKey && verb == "load" && key == "clean":
			arguments.clean = true
		case !hasKey && verb == "load" && arguments.file == "":
			arguments.file = word
		case !hasKey && verb == "dump" && arguments.cluster == "":
			arguments.cluster = word
		default:
			return arguments, fmt.Errorf("Unknown option: %s", word)
		}
	}
	if verb == "load" && arguments.file == "" {
		return arguments, errors.New("name the file: sacctmgr load file=FILE")
	}
	return arguments, nil
}

func (c *call) resolvePath(file string) string {
	if filepath.IsAbs(file) {
		return file
	}
	return filepath.Join(c.s.Dir, file)
}

// dump writes QOS, accounts and users to a file that load reads.
func (c *call) dump(arguments fileArguments) error {
	name := c.cluster.ClusterName()
	if !strings.EqualFold(cmp.Or(arguments.cluster, name), name) {
		return fmt.Errorf("Cluster %s doesn't exist: this is cluster %s", arguments.cluster, name)
	}
	d := &dumper{call: c}
	for _, q := range c.have.Qos {
		d.addQos(q)
	}
	d.addAccount("Cluster", name, c.account(root))
	d.addChildren(c.account(root), groupByParent(c.have.Accounts))
	associations := groupByUser(c.have.Accounts)
	for _, u := range c.have.Users {
		if len(associations[u.Name]) == 0 {
			c.s.Line("warning: user %s is in no account, and so not in the dump", u.Name)
		}
	}
	var text strings.Builder
	for _, line := range d.lines {
		formatted, err := line.Format()
		if err != nil {
			return err
		}
		text.WriteString(formatted + "\n")
	}
	if arguments.file == "" {
		arguments.file = name + ".cfg"
		fmt.Fprintf(c.s.Stderr, " No filename given, using ./%s.\n", arguments.file)
	}
	return os.WriteFile(c.resolvePath(arguments.file), []byte(text.String()), 0o666)
}

// dumper collects lines. Options go to the last line.
type dumper struct {
	*call
	lines []dumpfile.Line
}

func (d *dumper) begin(kind, name string) {
	d.lines = append(d.lines, dumpfile.Line{Kind: kind, Name: name})
}

func (d *dumper) put(key, text string) {
	last := &d.lines[len(d.lines)-1]
	last.Options = append(last.Options, dumpfile.Option{Key: key, Value: text})
}

func (d *dumper) putText(key, text string) {
	if text != "" {
		d.put(key, text)
	}
}

func (d *dumper) putNumber(key string, n uint32) {
	if n != 0 {
		d.put(key, fmt.Sprint(n))
	}
}

// limitKey writes some fields of Limits, and reads them back.
type limitKey struct {
	key   string
	write func(*apiv1.Limits) string
	read  func(*apiv1.Limits, string) error
}

var (
	groupTresKeys = []limitKey{{"GrpTRES", together, tres}, {"GrpTRESMins", inMinutes, minutes},
		{"GrpTRESRunMins", minutesOfRunning, runningMinutes}, {"GrpWall", totalWallOf, totalWall}}
	groupCountKeys = []limitKey{{"GrpJobs", jobsOf, jobs}, {"GrpSubmitJobs", submittedOf, submitted}}
	userCountKeys  = []limitKey{{"MaxJobs", jobsOf, jobs}, {"MaxSubmitJobs", submittedOf, submitted}}
	jobKeys        = []limitKey{{"MaxTRESPerJob", ofJob, jobTres}, {"MaxWallDurationPerJob", wallOf, wall},
		{"MaxTRESPerNode", ofNode, nodeTres}, {"MaxTRESMinsPerJob", minutesOfJob, jobMinutes}, {"MinTRESPerJob", leastOfJob, leastTres}}
)

func keysPer(whom string) []limitKey {
	return []limitKey{{"MaxJobsPer" + whom, jobsOf, jobs}, {"MaxSubmitJobsPer" + whom, submittedOf, submitted}, {"MaxTRESPer" + whom, together, tres}}
}

// putLimits warns of limits that only the cluster file can express.
func (d *dumper) putLimits(limits *apiv1.Limits, keys ...[]limitKey) {
	if limits == nil {
		return
	}
	readBack, isExact := &apiv1.Limits{}, true
	for _, each := range slices.Concat(keys...) {
		if text := each.write(limits); text != "" {
			d.put(each.key, text)
			isExact = each.read(readBack, text) == nil && isExact
		}
	}
	if !isExact || !proto.Equal(limits, readBack) {
		last := d.lines[len(d.lines)-1]
		d.s.Line("warning: a dump cannot hold all limits of %s %s exactly; the cluster file can", last.Kind, last.Name)
	}
}

func (d *dumper) putQosList(list []string, byDefault string) {
	d.putText("QOS", strings.Join(list, ","))
	if byDefault != "" || len(list) == 1 { // A list of one would otherwise become the default.
		d.put("DefaultQOS", byDefault)
	}
}

func (d *dumper) addQos(q *apiv1.Qos) {
	d.begin("QOS", q.Name)
	d.putText("Description", q.Description)
	d.putNumber("Priority", q.Priority)
	d.putText("Preempt", strings.Join(q.Preempts, ","))
	d.putText("PreemptMode", preemptModeOf(q))
	d.putNumber("GraceTime", q.PreemptGraceS)
	d.putText("PreemptExemptTime", amount("%d", q.PreemptExemptS))
	if q.UsageFactor != nil {
		d.put("UsageFactor", strconv.FormatFloat(float64(*q.UsageFactor)/1000, 'f', -1, 64))
	}
	if q.DenyOnLimit {
		d.put("Flags", "DenyOnLimit")
	}
	d.putLimits(q.Limits, groupTresKeys, groupCountKeys, jobKeys)
	d.putLimits(q.UserLimits, keysPer("User"))
	d.putLimits(q.AccountLimits, keysPer("Account"))
}

func (d *dumper) addAccount(kind, name string, a *apiv1.Account) {
	d.begin(kind, name)
	if a.Name != root || a.Description != rootDescription || a.Organization != root {
		d.putText("Description", a.Description)
		d.putText("Organization", a.Organization)
	}
	d.putNumber("Fairshare", a.Shares)
	d.putQosList(a.Qos, a.DefaultQos)
	d.putLimits(a.Limits, groupTresKeys, groupCountKeys)
	d.putLimits(a.UserLimits, userCountKeys, jobKeys, []limitKey{{"MaxTRESPerUser", together, tres}})
}

// addChildren writes the users and sub-accounts of an account, and then theirs.
func (d *dumper) addChildren(parent *apiv1.Account, below map[string][]*apiv1.Account) {
	children := below[parent.Name]
	if len(children)+len(parent.Users) == 0 {
		return
	}
	d.begin("Parent", parent.Name)
	for _, m := range parent.Users {
		d.addUser(m)
	}
	for _, child := range children {
		d.addAccount("Account", child.Name, child)
	}
	for _, child := range children {
		d.addChildren(child, below)
	}
}

func (d *dumper) addUser(m *apiv1.Membership) {
	user := d.user(m.User)
	d.begin("User", m.User)
	d.putText("DefaultAccount", user.GetDefaultAccount())
	if user.GetAdminLevel() == apiv1.AdminLevel_ADMIN_LEVEL_OPERATOR {
		d.put("AdminLevel", "Operator")
	}
	d.putText("Coordinator", d.coordinatorColumn("users").Value(&row{user: user}))
	d.putNumber("Fairshare", m.Shares)
	d.putQosList(m.Qos, m.DefaultQos)
	d.putLimits(groupCountsOf(m), groupCountKeys)
	d.putLimits(m.Limits, groupTresKeys, userCountKeys, jobKeys)
}
