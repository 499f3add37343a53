package slurmimport

import (
	"fmt"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/config/clusterfile"
	"github.com/muster-hpc/muster/cmd/internal/config/yamlproto"
	"github.com/muster-hpc/muster/proto/notation"
)

// YAML returns the cluster file. The agents' options are under "x-agents", which "muster apply" ignores.
func (r *Result) YAML() string {
	var b strings.Builder
	b.WriteString("# Converted from Slurm's configuration. Check it with: muster apply --dry-run -f FILE\n\n")
	if text := clusterfile.Format(r.Cluster, false); text != "" {
		b.WriteString(text)
	} else {
		b.WriteString("settings: {}\n")
	}
	if len(r.Agents) > 0 {
		b.WriteString("\n# \"muster apply\" ignores this section. Copy each node's keys into its agent.yaml.\nx-agents:\n")
	}
	for _, group := range r.Agents {
		fmt.Fprintf(&b, "  %s:\n", yamlproto.Quote(group.Nodes))
		writeOption := func(key, value string) {
			if value != "" {
				fmt.Fprintf(&b, "    %s: %s\n", key, yamlproto.Quote(value))
			}
		}
		if group.Options.CoresAsCPUs {
			b.WriteString("    cores-as-cpus: true\n")
		}
		writeOption("features", group.Options.Features)
		writeOption("gpu-type", group.Options.GPUType)
		writeOption("real-memory", group.Options.RealMemory)
		writeOption("reboot-program", group.Options.RebootProgram)
		writeOption("tmp-fs", group.Options.TmpFS)
		if len(group.Options.Gres) > 0 {
			b.WriteString("    gres:\n")
		}
		for _, gres := range group.Options.Gres {
			fmt.Fprintf(&b, "      - %s\n", yamlproto.Quote(gres))
		}
	}
	return b.String()
}

var headings = map[Kind]string{
	NotCarried: "Not carried over",
	Changed:    "Carried over with a difference",
	Default:    "Defaults that differ",
	NotNeeded:  "Not needed",
}

func (n Note) heading() string {
	if n.Effect != "" {
		return "Changes who runs, where, or at what price"
	}
	return headings[n.Kind]
}

// maxRepeats is how many lines with the same note are listed. Some sites have a line for each node.
const maxRepeats = 3

// Report returns the notes for people, one on each line and its effect on the next.
func (r *Result) Report() string {
	counts := map[Note]int{}
	for _, note := range r.Notes {
		counts[note.topic()]++
	}
	var b strings.Builder
	isSummarised := map[Note]bool{}
	for i, note := range r.Notes {
		if i == 0 || note.heading() != r.Notes[i-1].heading() {
			fmt.Fprintf(&b, "%s:\n", note.heading())
		}
		switch topic := note.topic(); {
		case counts[topic] <= maxRepeats:
			fmt.Fprintf(&b, "  %s\n", note)
		case !isSummarised[topic]:
			isSummarised[topic] = true
			fmt.Fprintf(&b, "  %s (and %d more lines; --json lists them)\n", note, counts[topic]-1)
		default:
			continue
		}
		if note.Effect != "" {
			fmt.Fprintf(&b, "    Effect: %s.\n", note.Effect)
		}
	}
	return b.String()
}

// topic is equal for notes that repeat each other. Each value that is lost remains a topic of its own.
func (n Note) topic() Note {
	n.Line = 0
	if n.Kind != NotCarried {
		n.Value = ""
	}
	return n
}

// String writes the note as "FILE:LINE: KEY=VALUE: REASON".
func (n Note) String() string {
	place := ""
	if n.Line > 0 {
		place = fmt.Sprintf("%s:%d: ", n.File, n.Line)
	} else if n.File != "" {
		place = n.File + ": "
	}
	subject := fmt.Sprintf("%.100s", n.Key) // It may be a whole line that cannot be read.
	if len(subject) < len(n.Key) {
		subject += "…"
	}
	if n.Value != "" {
		subject += "=" + n.Value
	}
	return notation.Printable(fmt.Sprintf("%s%s: %s", place, subject, n.Reason))
}
