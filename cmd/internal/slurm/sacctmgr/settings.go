package sacctmgr

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// errUnknown is a key that an entity does not have.
var errUnknown = errors.New("unknown")

// target is what settings are written into; members that an entity does not have are nil.
type target struct {
	group, each, account **apiv1.Limits
	shares               *uint32
	qos                  *[]string
	defaultQos           *string
	about, organization  *string
	parent               *string
	quality              *apiv1.Qos
	member               *apiv1.Membership
	// effectiveQos returns the QOS list that is in force for an association.
	effectiveQos func() []string
}

// set writes one setting.
func (t *target) set(a assignment) error {
	for _, f := range []func(assignment) (bool, error){t.setText, t.setMemberCount, t.setLimit, t.setQuality} {
		if done, err := f(a); done || err != nil {
			return err
		}
	}
	return errUnknown
}

func (t *target) setText(a assignment) (bool, error) {
	text := func(to *string, value string) (bool, error) {
		if to == nil {
			return false, nil
		}
		*to = value
		return true, nil
	}
	switch a.key {
	case "description":
		return text(t.about, a.value)
	case "organization":
		return text(t.organization, a.value)
	case "parent":
		return text(t.parent, strings.ToLower(a.value))
	case "defaultqos":
		return text(t.defaultQos, strings.TrimPrefix(strings.ToLower(a.value), "-1"))
	case "fairshare", "shares":
		if t.shares == nil {
			return false, nil
		}
		n, err := number(a.value)
		if err != nil || n == nil || *n == 0 {
			return true, fmt.Errorf("Invalid value for %s: %s. It is a number from 1 on", a.key, a.value)
		}
		*t.shares = *n
		return true, nil
	case "qos", "qoslevel":
		if t.qos == nil {
			return false, nil
		}
		if a.sign == '+' || a.sign == '-' {
			return true, t.editQos(a)
		}
		*t.qos = lists(*t.qos, a)
		if only := *t.qos; len(only) == 1 && t.defaultQos != nil { // Else jobs that name none would escape its limits.
			*t.defaultQos = only[0]
		}
		return true, nil
	}
	return false, nil
}

// lists replaces a list, adds to it, or takes from it.
func lists(old []string, a assignment) []string {
	names := value.Names(a.value)
	switch a.sign {
	case '+':
		for _, n := range names {
			if !slices.Contains(old, n) {
				old = append(slices.Clip(old), n)
			}
		}
		return old
	case '-':
		return slices.DeleteFunc(slices.Clone(old), func(s string) bool { return slices.Contains(names, s) })
	}
	return names
}

// number reads a number; -1 is none.
func number(s string) (*uint32, error) {
	if s == "-1" {
		return nil, nil
	}
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("write a whole number up to %d, or -1 to remove the value", uint32(math.MaxUint32))
	}
	return new(uint32(n)), nil
}

// setMemberCount writes a user's GrpJobs or GrpSubmitJobs. The counts in the user's limits are MaxJobs and MaxSubmitJobs.
func (t *target) setMemberCount(a assignment) (bool, error) {
	if t.member == nil {
		return false, nil
	}
	var to **uint32
	switch a.key {
	case "grpjobs":
		to = &t.member.GroupJobs
	case "grpsubmitjobs", "grpsubmit":
		to = &t.member.GroupSubmitted
	default:
		return false, nil
	}
	count, err := number(a.value)
	if err != nil {
		return true, fmt.Errorf("Invalid value for %s: %s. %w", a.key, a.value, err)
	}
	*to = count
	return true, nil
}

// limits are the numbers that one key sets, by whom they bound.
func (t *target) setLimit(a assignment) (bool, error) {
	for _, c := range []struct {
		keys []string
		to   **apiv1.Limits
		set  func(*apiv1.Limits, string) error
	}{
		{[]string{"grpjobs"}, t.group, jobs}, {[]string{"grpsubmitjobs", "grpsubmit"}, t.group, submitted},
		{[]string{"grptres"}, t.group, tres}, {[]string{"grptresmins"}, t.group, minutes},
		{[]string{"maxjobs", "maxjobsperuser", "maxjobspu"}, t.each, jobs},
		{[]string{"maxsubmitjobs", "maxsubmit", "maxsubmitjobsperuser", "maxsubmitjobspu", "maxsubmitpu"}, t.each, submitted},
		{[]string{"maxtresperuser", "maxtrespu"}, t.each, tres},
		{[]string{"maxjobsperaccount", "maxjobspa"}, t.account, jobs}, {[]string{"maxsubmitjobsperaccount", "maxsubmitjobspa", "maxsubmitpa"}, t.account, submitted},
		{[]string{"maxtresperaccount", "maxtrespa"}, t.account, tres},
		{[]string{"maxwall", "maxwalldurationperjob"}, t.perJob(), wall}, {[]string{"maxtres", "maxtresperjob"}, t.perJob(), jobTres},
		{[]string{"maxtrespernode", "maxtrespn"}, t.perJob(), nodeTres}, {[]string{"maxtresmins", "maxtresminsperjob"}, t.perJob(), jobMinutes},
		{[]string{"mintres", "mintresperjob"}, t.perJob(), leastTres},
		{[]string{"grptresrunmins"}, t.group, runningMinutes}, {[]string{"grpwall"}, t.group, totalWall},
	} {
		if !slices.Contains(c.keys, a.key) || c.to == nil {
			continue
		}
		*c.to = cmp.Or(*c.to, &apiv1.Limits{})
		if err := c.set(*c.to, a.value); err != nil {
			return true, fmt.Errorf("Invalid value for %s: %s. %w", a.key, a.value, err)
		}
		return true, nil
	}
	return false, nil
}

// perJob is where limits for one job stand: an account has them for each user, a quality of service for all.
func (t *target) perJob() **apiv1.Limits {
	if t.quality != nil {
		return t.group
	}
	return t.each
}

func jobs(l *apiv1.Limits, s string) (err error)      { l.Jobs, err = number(s); return err }
func submitted(l *apiv1.Limits, s string) (err error) { l.Submitted, err = number(s); return err }

func wall(l *apiv1.Limits, s string) error      { return readTime(s, &l.JobTimeS) }
func totalWall(l *apiv1.Limits, s string) error { return readTime(s, &l.WallS) }

func readTime(s string, limit **uint32) error {
	if *limit = nil; s == "-1" {
		return nil
	}
	seconds, err := value.TimeLimit(s)
	if err == nil && seconds != value.Unlimited {
		*limit = &seconds
	}
	return err
}

// eachTres reads "cpu=4,gres/gpu=8".
func eachTres(list string, set func(name, value string) error) error {
	for item := range strings.SplitSeq(strings.ToLower(list), ",") {
		name, text, given := strings.Cut(item, "=")
		if !given {
			return fmt.Errorf("write it as cpu=4,mem=64G,node=2,gres/gpu=8")
		}
		if err := set(strings.TrimPrefix(name, "gres/"), text); err != nil {
			return err
		}
	}
	return nil
}

func noTres(name, where string) error {
	return fmt.Errorf("%s is not limited %s", name, where)
}

func tres(l *apiv1.Limits, list string) error {
	return eachTres(list, func(name, text string) (err error) {
		switch name {
		case "cpu":
			l.Cpus, err = number(text)
		case "gpu":
			l.Gpus, err = number(text)
		case "node":
			l.Nodes, err = number(text)
		case "mem":
			if l.MemoryMb = nil; text != "-1" {
				var mb uint64
				mb, err = value.MemoryMB(text)
				l.MemoryMb = &mb
			}
		default:
			err = noTres(name, "for jobs together: cpu, mem, node and gres/gpu are")
		}
		return err
	})
}

func jobTres(l *apiv1.Limits, list string) error {
	return readJobSize(list, &l.JobCpus, &l.JobGpus, &l.JobNodes)
}

func leastTres(l *apiv1.Limits, list string) error {
	return readJobSize(list, &l.JobMinCpus, &l.JobMinGpus, &l.JobMinNodes)
}

func readJobSize(list string, cpus, gpus, nodes **uint32) error {
	return eachTres(list, func(name, text string) (err error) {
		switch name {
		case "cpu":
			*cpus, err = number(text)
		case "gpu":
			*gpus, err = number(text)
		case "node":
			*nodes, err = number(text)
		default:
			err = noTres(name, "for one job: cpu, node and gres/gpu are")
		}
		return err
	})
}

func nodeTres(l *apiv1.Limits, list string) error {
	return eachTres(list, func(name, text string) (err error) {
		switch name {
		case "cpu":
			l.NodeCpus, err = number(text)
		case "gpu":
			l.NodeGpus, err = number(text)
		case "mem":
			if l.NodeMemoryMb = nil; text != "-1" {
				var mb uint64
				mb, err = value.MemoryMB(text)
				l.NodeMemoryMb = new(uint32(min(mb, math.MaxUint32)))
			}
		default:
			err = noTres(name, "per node: cpu, mem and gres/gpu are")
		}
		return err
	})
}

func minutes(l *apiv1.Limits, list string) error {
	return readMinutes(list, &l.CpuMinutes, &l.GpuMinutes)
}

func jobMinutes(l *apiv1.Limits, list string) error {
	return readMinutes(list, &l.JobCpuMinutes, &l.JobGpuMinutes)
}

func runningMinutes(l *apiv1.Limits, list string) error {
	return readMinutes(list, &l.RunningCpuMinutes, &l.RunningGpuMinutes)
}

func readMinutes(list string, cpus, gpus **uint64) error {
	return eachTres(list, func(name, text string) error {
		var n *uint64
		if text != "-1" {
			const bits = 50 // leaves room to count the minutes in seconds
			parsed, err := strconv.ParseUint(text, 10, bits)
			if err != nil {
				return fmt.Errorf("write a whole number of minutes below %d, or -1 for no limit", uint64(1)<<bits)
			}
			n = &parsed
		}
		switch name {
		case "cpu":
			*cpus = n
		case "gpu":
			*gpus = n
		default:
			return noTres(name, "in minutes: cpu and gres/gpu are")
		}
		return nil
	})
}

// setQuality writes what only qualities of service have.
func (t *target) setQuality(a assignment) (bool, error) {
	q := t.quality
	if q == nil {
		return false, nil
	}
	seconds := func() (*uint32, error) {
		if a.value == "-1" {
			return nil, nil
		}
		if n, err := number(a.value); err == nil {
			return n, nil // Slurm reads a plain number as seconds here.
		}
		s, err := value.Seconds(a.value)
		return &s, err
	}
	var err error
	switch a.key {
	case "priority":
		var n *uint32
		if n, err = number(a.value); n != nil {
			q.Priority = *n
		}
	case "preempt":
		q.Preempts = lists(q.Preempts, a)
	case "preemptmode":
		modes := value.Names(a.value)
		q.PreemptWithin = slices.Contains(modes, "within")
		q.PreemptMode = strings.Join(slices.DeleteFunc(modes, func(mode string) bool { return mode == "within" || mode == "cluster" }), ",")
	case "gracetime":
		var n *uint32
		if n, err = seconds(); n != nil {
			q.PreemptGraceS = *n
		}
	case "preemptexempttime":
		q.PreemptExemptS, err = seconds()
	case "usagefactor":
		f, notNumber := strconv.ParseFloat(a.value, 64)
		if notNumber != nil || f < 0 || f > 1000 || math.IsNaN(f) {
			return true, fmt.Errorf("Invalid value for usagefactor: %s. It is a number from 0 to 1000", a.value)
		}
		q.UsageFactor = new(uint32(math.Round(f * 1000)))
	case "flags":
		switch strings.ToLower(a.value) {
		case "denyonlimit":
			q.DenyOnLimit = a.sign != '-'
		case "-1", "":
			q.DenyOnLimit = false
		default:
			return true, fmt.Errorf("Invalid value for flags: %s. Muster has the flag DenyOnLimit", a.value)
		}
	default:
		return false, nil
	}
	if err != nil {
		err = fmt.Errorf("Invalid value for %s: %s", a.key, a.value)
	}
	return true, err
}
