package slurmimport

import (
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/ops/host/fspath"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Kind says what became of a line.
type Kind string

// Kinds of notes.
const (
	// NotCarried: the cluster will not behave as the line says.
	NotCarried Kind = "not-carried"
	// Changed: the line was carried over, with a difference.
	Changed Kind = "changed"
	// Default: the files do not mention something for which Muster's default differs from Slurm's.
	Default Kind = "default"
	// NotNeeded: the line configures something that Muster does by itself, or has no effect in Slurm.
	NotNeeded Kind = "not-needed"
)

// Kinds lists the kinds, the most important first.
var Kinds = []Kind{NotCarried, Changed, Default, NotNeeded}

// Note explains one key that was not carried over exactly.
type Note struct {
	Kind Kind   `json:"kind"`
	File string `json:"file"`
	// Line is 0 for a note about a whole file or a default.
	Line int    `json:"line"`
	Key  string `json:"key"`
	// Value is empty where it does not matter, and where it may be a secret.
	Value  string `json:"value"`
	Reason string `json:"reason"`
	// Effect is what users will notice, if the note changes who runs, where, or at what price; otherwise it is empty.
	Effect string `json:"effect"`
}

// note records a note once, although a DEFAULT line may be met many times.
func (im *importer) note(kind Kind, f *field, format string, args ...any) {
	f.taken = true
	note := Note{Kind: kind, File: f.file, Line: f.line, Key: f.key, Value: f.value, Reason: fmt.Sprintf(format, args...), Effect: effectOf(kind, f)}
	if kind == NotNeeded || strings.Contains(strings.ToLower(f.key), "pass") {
		note.Value = ""
	}
	if !im.noted[note] {
		im.noted[note] = true
		im.notes = append(im.notes, note)
	}
}

func (im *importer) noteAll(kind Kind, s statement, reason string) {
	for _, f := range s {
		f.taken = true
	}
	im.note(kind, s[0], "%s", reason)
}

// noteUntaken explains every field that no converter took.
func (im *importer) noteUntaken() {
	for _, f := range im.fields {
		if f.taken {
			continue
		}
		rule := ruleFor(f)
		isNeutral := f.value == "" || slices.Contains(strings.Fields(rule.neutral), strings.ToLower(f.value))
		if isNeutral && rule.kind != NotNeeded {
			im.note(NotNeeded, f, "Muster behaves so without a setting")
		} else {
			im.note(rule.kind, f, "%s", rule.reason)
		}
	}
}

func ruleFor(f *field) rule {
	for _, r := range rules[f.scope] {
		if f.matchesAny(r.keys) {
			return r
		}
	}
	return rule{kind: NotCarried, reason: "Muster has no equivalent, or the key is misspelt"}
}

// matchesAny reports whether the key matches one of some patterns for path.Match, in any case.
func (f *field) matchesAny(patterns string) bool {
	return slices.ContainsFunc(strings.Fields(strings.ToLower(patterns)), func(pattern string) bool {
		matches, _ := path.Match(pattern, strings.ToLower(f.key))
		return matches
	})
}

// noteDefaults names the differences that no line shows.
func (im *importer) noteDefaults() {
	unset := func(key, reason string) {
		if im.globals.find(key) == nil {
			im.note(Default, &field{key: key}, "%s", reason)
		}
	}
	c := im.cluster
	unset("EnforcePartLimits", "Slurm queues a job that exceeds its partition's time limit; Muster refuses it")
	unset("SlurmdTimeout", "Slurm sets a silent node DOWN after 300 s, Muster after 60 s (lost_after)")
	unset("ReturnToService", "in Slurm a node that was DOWN stays so; in Muster it returns when its agent does")
	unset("MaxArraySize", "Slurm allows array indexes up to 1,000, Muster up to 1,000,000 (max_array_size)")
	unset("MaxJobCount", "Slurm allows 10,000 jobs, Muster 1,000,000 (max_active_jobs)")
	unset("SelectType", "before 23.11 Slurm gives every job whole nodes; Muster does so only in partitions with exclusive: true")
	if slices.ContainsFunc(c.Partitions, func(p *apiv1.Partition) bool { return p.DefaultMemoryPerCpuMb == 0 }) {
		unset("DefMemPerCPU", "where Slurm tracks memory, a job without --mem gets all of a node's; in Muster none is allocated "+
			"unless the partition has default_memory_per_cpu")
	}
	if c.Settings.Prolog != "" || c.Settings.Epilog != "" {
		unset("PrologEpilogTimeout", "Slurm waits for ever; Muster allows 300 s (prolog_timeout)")
	}
	if im.preemptType() != "" {
		im.note(Default, &field{key: "GraceTime"}, "where it is unset or 0, Slurm preempts at once, and Muster after 120 s (preempt_grace)")
	}
	if len(c.Qos) > 0 && len(c.Accounts) > 0 {
		im.note(Default, &field{key: "order of limits"}, "in Slurm a QOS limit overrides an association's; in Muster all limits apply")
	}
	if c.Settings.EnforceAccounts {
		im.note(Default, &field{key: "DenyOnLimit"}, "without this flag Slurm queues a job that exceeds a limit on one job, such as MaxWall or MaxTRES")
	}
	if len(c.Partitions) == 0 {
		im.note(NotCarried, &field{key: "PartitionName", file: im.sources.SlurmConf}, "no partition was converted; applying the file keeps the cluster's")
	}
	for _, name := range []string{"cgroup.conf", "plugstack.conf", "job_submit.lua", "job_container.conf", "oci.conf", "mpi.conf"} {
		im.noteUnread(name, NotCarried, "this file is not converted")
	}
}

// noteUnread reports a file beside slurm.conf, if it exists.
func (im *importer) noteUnread(name string, kind Kind, reason string) {
	if other := filepath.Join(im.directory, name); fspath.Exists(other) {
		im.note(kind, &field{key: name, file: other}, "%s", reason)
	}
}
