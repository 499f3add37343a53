package slurmimport

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-hpc/muster/cmd/internal/slurm/partition"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/proto/cpushare"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// takeSetting takes a global key, and remembers it as the origin of a setting.
func (im *importer) takeSetting(key string, setting protoreflect.Name) *field {
	f := im.globals.take(key)
	if f != nil {
		im.origins[setting] = f
	}
	return f
}

func (im *importer) convertSettings() {
	s := im.cluster.Settings
	im.cluster.ClusterName = strings.ToLower(im.takeSetting("ClusterName", "cluster_name").text())
	s.KillGraceS = im.positive(im.takeSetting("KillWait", "kill_grace_s"))
	im.convertSlurmdTimeout()
	s.MaxArraySize = im.positive(im.takeSetting("MaxArraySize", "max_array_size"))
	s.MaxActiveJobs = im.positive(im.takeSetting("MaxJobCount", "max_active_jobs"))
	s.PrologTimeoutS = im.positive(im.takeSetting("PrologEpilogTimeout", "prolog_timeout_s"))
	s.RebootTimeoutS = im.positive(im.takeSetting("ResumeTimeout", "reboot_timeout_s"))
	s.Prolog = im.takeSetting("Prolog", "prolog").text()
	s.Epilog = im.takeSetting("Epilog", "epilog").text()
	s.TaskProlog = im.program(im.takeSetting("TaskProlog", "task_prolog"))
	s.TaskEpilog = im.program(im.takeSetting("TaskEpilog", "task_epilog"))
	s.MailProgram = im.takeSetting("MailProg", "mail_program").text()
	s.MailDomain = im.takeSetting("MailDomain", "mail_domain").text()
	s.RequeueExit = im.exitCodes(im.takeSetting("RequeueExit", "requeue_exit"))
	s.RequeueExitHold = im.exitCodes(im.takeSetting("RequeueExitHold", "requeue_exit_hold"))
	im.convertJobDefaults()
	im.convertCPUsPerGPU()
	im.convertMPIDefault()
	im.convertLicenses()
	im.convertPrivateData()
	im.convertHealthCheck()
	im.convertSchedulerParameters()
}

// convertJobDefaults leaves the keys that have Slurm's default, or no valid value, to the rules.
func (im *importer) convertJobDefaults() {
	if im.globals.find("JobRequeue").text() == "0" {
		im.takeSetting("JobRequeue", "requeue_on_request")
		im.cluster.Settings.RequeueOnRequest = true
	}
	if im.globals.find("KillOnBadExit").text() == "1" {
		im.takeSetting("KillOnBadExit", "kill_on_bad_exit")
		im.cluster.Settings.KillOnBadExit = true
	}
}

// convertCPUsPerGPU always sets a value. Without one, a new cluster would give GPU jobs more CPUs than Slurm did.
func (im *importer) convertCPUsPerGPU() {
	im.cluster.Settings.DefaultCpusPerGpu = cpushare.None
	f := im.takeSetting("DefCpuPerGPU", "default_cpus_per_gpu")
	if f == nil {
		return
	}
	cpus, err := partition.ParseCPUsPerGPU(f.value)
	if err != nil {
		im.note(NotCarried, f, "%v", err)
		return
	}
	im.cluster.Settings.DefaultCpusPerGpu = cmp.Or(cpus, cpushare.None)
}

// positive returns the value of a field whose setting reads 0 as "the default".
func (im *importer) positive(f *field) uint32 {
	if f.text() == "0" {
		im.note(NotCarried, f, "0 is not possible; Muster's default applies")
	}
	return im.number(f)
}

// convertSlurmdTimeout sets both when a silent node is down and when its jobs end. With 0, Slurm never gives a silent node up.
func (im *importer) convertSlurmdTimeout() {
	s, timeout := im.cluster.Settings, im.takeSetting("SlurmdTimeout", "lost_after_ms")
	if timeout != nil {
		im.origins["node_fail_after_s"] = timeout
	}
	s.NodeFailAfterS = min(im.number(timeout), math.MaxUint32/1000)
	s.LostAfterMs = 1000 * s.NodeFailAfterS
	s.NodeFailNeedsProof = timeout.text() == "0"
}

func (im *importer) program(f *field) string {
	if strings.ContainsAny(f.text(), "*?[") {
		im.note(NotCarried, f, "a pattern is not expanded; name one script that runs the others")
		return ""
	}
	return f.text()
}

func (im *importer) exitCodes(f *field) (codes []uint32) {
	for entry := range strings.FieldsFuncSeq(f.text(), func(r rune) bool { return r == ',' }) {
		first, last, err := value.ParseExitCodes(strings.TrimSpace(entry))
		if err != nil {
			im.note(NotCarried, f, "%v", err)
			continue
		}
		for code := first; code <= last; code++ {
			codes = append(codes, code)
		}
	}
	slices.Sort(codes)
	return slices.Compact(codes)
}

func (im *importer) convertLicenses() {
	f := im.takeSetting("Licenses", "licenses")
	for entry := range strings.FieldsFuncSeq(f.text(), func(r rune) bool { return r == ',' || r == ';' }) {
		name, count, hasCount := strings.Cut(strings.Replace(entry, "*", ":", 1), ":") // "*" is from old releases.
		license := &apiv1.License{Name: name, Count: 1}
		var err error
		if hasCount {
			license.Count, err = partition.ParseNumber(count)
		}
		if err != nil || !isValidName(name) {
			im.note(NotCarried, f, "%q is not NAME:COUNT with a name of letters, digits, '_', '-' and '.'", entry)
			continue
		}
		im.cluster.Licenses = append(im.cluster.Licenses, license)
	}
}

// untilPassed is a script that runs its arguments unless they have succeeded on this boot. A boot empties /run.
const untilPassed = `m=/run/muster-boot-check; test -e $m && exit; "$@" || exit; touch $m; exit 0`

func (im *importer) convertHealthCheck() {
	program := im.takeSetting("HealthCheckProgram", "health_checks")
	if program.text() == "" {
		return
	}
	interval := im.number(im.globals.take("HealthCheckInterval"))
	isStartOnly := slices.Contains(value.Names(im.globals.find("HealthCheckNodeState").text()), "start_only")
	if interval == 0 && !isStartOnly {
		im.note(NotNeeded, program, "Slurm does not run it periodically without a HealthCheckInterval")
		return
	}
	check := &apiv1.HealthCheck{
		Name: "slurm-health-check", Command: strings.Fields(program.value), IntervalS: interval,
		Times: []apiv1.CheckTime{apiv1.CheckTime_CHECK_TIME_PERIODIC},
	}
	if states := im.globals.take("HealthCheckNodeState"); isStartOnly {
		check.Command = append([]string{"/bin/sh", "-c", untilPassed, "sh"}, check.Command...)
		im.note(Changed, states, "a shell wrapper runs the program after each boot, and again at the interval only until it has passed")
	} else if states != nil {
		list := value.Names(states.value)
		if slices.Contains(list, "idle") && !slices.Contains(list, "alloc") && !slices.Contains(list, "mixed") {
			check.Times[0] = apiv1.CheckTime_CHECK_TIME_IDLE
		}
		if !slices.Equal(list, []string{"idle"}) && !slices.Equal(list, []string{"any"}) {
			im.note(Changed, states, "a check runs either on idle nodes or on all")
		}
	}
	im.cluster.Settings.HealthChecks = []*apiv1.HealthCheck{check}
	im.note(Changed, program, "Slurm ignores its exit code; Muster drains the node unless it is 0")
}

// seconds returns the value of a field in the format of a time limit; 0 if it is nil or invalid.
func (im *importer) seconds(f *field) uint32 {
	if f.text() == "" || f.value == "-1" {
		return 0
	}
	seconds, err := value.Seconds(f.value)
	if err != nil {
		im.note(NotCarried, f, "expected minutes, HH:MM:SS or D-HH:MM:SS")
	}
	if err != nil || seconds == value.Unlimited {
		return 0
	}
	return seconds
}

func (im *importer) convertPriority() {
	g := im.globals
	kind := g.take("PriorityType")
	if strings.HasSuffix(kind.text(), "basic") {
		im.note(NotNeeded, kind, "without priority weights, jobs start in the order of their submission")
		if p := new(apiv1.PrioritySettings); len(im.cluster.Partitions) > 0 { // Slurm's accounting still has each job's price.
			p.BillLargest = im.hasPriorityFlag("max_tres")
			im.convertBilling(p)
			im.cluster.Settings.Priority = p
		}
		im.noteWithoutEffect("Priority", "it has no effect on priority with priority/basic")
		return
	}
	p := &apiv1.PrioritySettings{
		AgeWeight:       im.number(g.take("PriorityWeightAge")),
		FairShareWeight: im.number(g.take("PriorityWeightFairshare")),
		JobSizeWeight:   im.number(g.take("PriorityWeightJobSize")),
		PartitionWeight: im.number(g.take("PriorityWeightPartition")),
		QosWeight:       im.number(g.take("PriorityWeightQOS")),
	}
	hasWeights := proto.Size(p) > 0
	if !hasWeights && kind != nil {
		im.note(NotNeeded, kind, "it has no effect without priority weights")
	}
	if hasWeights && kind == nil {
		im.note(Default, &field{key: "PriorityType"}, "before 23.11 Slurm ignores the priority weights without it; they were carried over")
	}
	p.AgeMaxS = im.seconds(g.take("PriorityMaxAge"))
	halfLife := g.take("PriorityDecayHalfLife")
	p.HalfLifeS = im.seconds(halfLife)
	if halfLife != nil && p.HalfLifeS == 0 {
		im.note(NotCarried, halfLife, "usage for fair share always decays; the half-life is 7 days")
	}
	if f := g.take("PriorityFavorSmall"); f != nil {
		var err error
		if p.FavorSmall, err = partition.ParseBool(f.value); err != nil {
			im.note(NotCarried, f, "%v", err)
		}
	}
	im.convertPriorityFlags(p)
	im.convertBilling(p)
	for _, part := range im.cluster.Partitions {
		if p.PartitionWeight > 0 && im.partitionLines[part.Name].find("Priority", "PriorityJobFactor") == nil {
			part.PriorityFactor = 1 // Slurm's default
		}
	}
	if proto.Size(p) > 0 {
		im.cluster.Settings.Priority = p
	}
}

// noteWithoutEffect explains the remaining global keys with a prefix.
func (im *importer) noteWithoutEffect(prefix, reason string) {
	for _, f := range im.globals {
		if !f.taken && strings.HasPrefix(strings.ToLower(f.key), strings.ToLower(prefix)) {
			im.note(NotNeeded, f, "%s", reason)
		}
	}
}

func scaleNumber(text string, scale float64) (uint32, bool) {
	number, err := strconv.ParseFloat(text, 64)
	scaled := math.Round(number * scale)
	if err != nil || !(scaled >= 0 && scaled <= math.MaxUint32) {
		return 0, false
	}
	return uint32(scaled), true
}

// preemptType returns "qos", "partition_prio", or "" if Slurm does not preempt.
func (im *importer) preemptType() string {
	kind := strings.TrimPrefix(strings.ToLower(im.globals.find("PreemptType").text()), "preempt/")
	if kind == "qos" || kind == "partition_prio" {
		return kind
	}
	return ""
}

// within is the word of a PreemptMode that lets the jobs of one QOS preempt each other.
const within = "within"

func hasWithin(f *field) bool { return slices.Contains(value.Names(f.text()), within) }

// preemptMode reads a list such as "SUSPEND,GANG".
func (im *importer) preemptMode(f *field) apiv1.PreemptMode {
	var mode apiv1.PreemptMode
	for _, word := range value.Names(f.text()) {
		if word == within && im.preemptType() == "qos" {
			continue // See hasWithin.
		}
		parsed, err := partition.ParsePreemptMode(word)
		if err != nil {
			im.note(NotCarried, f, "%s is left out: %v", strings.ToUpper(word), err)
		}
		mode = cmp.Or(parsed, mode)
	}
	return mode
}

// convertPreemption carries over only what Slurm's PreemptType uses, because Muster preempts by tier and by QOS at once.
func (im *importer) convertPreemption() {
	kind := im.preemptType()
	if kind != "" {
		im.globals.take("PreemptType")
	} else if f := im.globals.find("PreemptType"); strings.HasSuffix(f.text(), "none") {
		im.note(NotNeeded, f, "nothing is preempted without a preempt_mode")
	}
	for _, p := range im.cluster.Partitions {
		f := im.partitionLines[p.Name].take("PreemptMode")
		if kind == "partition_prio" {
			p.PreemptMode = im.preemptMode(f)
		} else if f != nil {
			im.note(NotNeeded, f, "Slurm uses it only with PreemptType=preempt/partition_prio")
		}
	}
	modeField := im.globals.take("PreemptMode")
	mode := im.preemptMode(modeField)
	if kind == "" {
		im.noteWithoutEffect("Preempt", "it has no effect without a PreemptType")
		if mode > apiv1.PreemptMode_PREEMPT_MODE_OFF {
			im.note(NotNeeded, modeField, "it has no effect without a PreemptType")
		}
		return
	}
	im.cluster.Settings.PreemptExemptS = im.seconds(im.takeSetting("PreemptExemptTime", "preempt_exempt_s"))
	if kind == "partition_prio" {
		im.cluster.Settings.PreemptMode = mode
	} else {
		im.preemptByQos(mode, hasWithin(modeField))
	}
}

// preemptByQos gives the cluster's mode only to the QOS that others preempt. As a setting it would expose all jobs to higher tiers.
func (im *importer) preemptByQos(mode apiv1.PreemptMode, isWithinAll bool) {
	typeField := im.globals.find("PreemptType")
	var victims []string
	for _, qos := range im.cluster.Qos {
		victims = append(victims, qos.Preempts...)
		if qos.PreemptWithin = qos.PreemptWithin || isWithinAll; qos.PreemptWithin {
			victims = append(victims, qos.Name)
			im.note(Changed, typeField, "within QOS %s, only nice values, site factors and explicit priorities decide who preempts", qos.Name)
		}
	}
	if len(victims) == 0 {
		im.note(NotCarried, typeField, "no imported QOS preempts another, so preemption is off; give the QOS with --qos")
	}
	for _, name := range victims {
		if qos := im.qosNamed(name); qos.PreemptMode == "" && mode != apiv1.PreemptMode_PREEMPT_MODE_UNSPECIFIED {
			qos.PreemptMode = modeWord(mode)
		}
	}
	partitions := im.cluster.Partitions
	hasTiers := slices.ContainsFunc(partitions, func(p *apiv1.Partition) bool { return max(1, p.PriorityTier) != max(1, partitions[0].PriorityTier) })
	if hasTiers && len(victims) > 0 {
		im.note(Changed, typeField, "a QOS preempts only within its partition's tier, and any job of a higher tier preempts jobs whose QOS has a preempt_mode")
	}
}

func modeWord(mode apiv1.PreemptMode) string {
	return notation.EnumWord(mode)
}
