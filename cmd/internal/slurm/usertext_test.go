package slurm

import (
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm/sacct"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sbatch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/scontrol"
	"github.com/muster-hpc/muster/cmd/internal/slurm/sinfo"
	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
	"github.com/muster-hpc/muster/cmd/internal/slurm/squeue"
)

func TestADelimiterInUserTextShiftsNoColumn(t *testing.T) {
	c := slurmtest.Recorded(t)
	c.JobList[0].Spec.Name, c.JobList[0].Spec.Comment = "a|b,c", "\u202eab"
	for options, want := range map[string]string{
		"-o jobname,jobid":               `a\x7cb,c|1`,
		"-o jobid,jobname":               `1|a|b,c`, // the last column is as in Slurm
		"--delimiter , -o jobname,jobid": `a|b\x2cc,1`,
		"-o comment":                     `\u202eab`,
	} {
		got := c.Run(t, sacct.Run, strings.Fields("sacct -n -P -X -j 1 "+options)...)
		if strings.TrimSpace(got.Stdout) != want {
			t.Errorf("sacct %s: %+v, want %s", options, got, want)
		}
	}
	for layout, want := range map[string]string{"%j|%i": `a\x7cb,c|1`, "%i|%j": "1|a|b,c", "%j %i": "a|b,c 1"} {
		got := c.Run(t, squeue.Run, "squeue", "-h", "-t", "all", "-j", "1", "-o", layout)
		if strings.TrimSpace(got.Stdout) != want {
			t.Errorf("squeue -o %s: %+v, want %s", layout, got, want)
		}
	}
}

func TestUserTextImitatesNoFieldOfScontrol(t *testing.T) {
	c := slurmtest.Recorded(t)
	show := func() string { return c.Run(t, scontrol.Run, "scontrol", "-o", "-d", "show", "job").Stdout }
	spec := c.JobList[0].Spec
	spec.Name, spec.Comment, spec.CommandLine = "x", "lr=0.1 N=4", "/runs/Nodes=4/train.sh lr=0.1"
	plain := show()
	if !strings.Contains(plain, " Comment=lr=0.1 N=4 ") || !strings.Contains(plain, " Command=/runs/Nodes=4/train.sh lr=0.1 ") {
		t.Errorf("ordinary text was changed: %s", plain)
	}
	spec.Comment, spec.CommandLine = "x", "x"
	plain = show()
	tried := map[string]bool{}
	for _, key := range regexp.MustCompile(` [A-Z][A-Za-z_:/]*=`).FindAllString(plain, -1) {
		if tried[key] {
			continue
		}
		tried[key] = true
		spec.Name, spec.Comment, spec.CommandLine = "x"+key+"0", "x"+key+"0", "x"+key+"0"
		if got, want := strings.Count(show(), key), strings.Count(plain, key); got != want {
			t.Errorf("%q appears %d times instead of %d", key, got, want)
		}
	}
	if len(tried) < 40 {
		t.Errorf("only %d fields were found in %s", len(tried), plain)
	}
}

func TestTheTextsOfANodeImitateNoField(t *testing.T) {
	c := slurmtest.Recorded(t)
	node := c.NodeList[0]
	node.Reason, node.Comment = "a|b", "kernel=6.8"
	if got := c.Run(t, sinfo.Run, "sinfo", "-h", "-n", "n1", "-o", "%E|%N"); strings.TrimSpace(got.Stdout) != `a\x7cb|n1` {
		t.Errorf("sinfo: %+v", got)
	}
	show := func() string { return c.Run(t, scontrol.Run, "scontrol", "-o", "-d", "show", "node", "n1").Stdout }
	plain := show()
	keys := regexp.MustCompile(` [A-Z][A-Za-z_]*=`).FindAllString(plain, -1)
	if len(keys) < 30 || !strings.Contains(plain, "Comment=kernel=6.8") {
		t.Fatalf("scontrol: %s", plain)
	}
	for _, key := range keys {
		node.Reason, node.Comment = "x"+key+"0", "x"+key+"0"
		if got, want := strings.Count(show(), key), strings.Count(plain, key); got != want {
			t.Errorf("%q appears %d times instead of %d", key, got, want)
		}
	}
}

func TestATextThatIsTooLongIsRefusedWithItsOption(t *testing.T) {
	for _, option := range []string{"--job-name", "--comment", "--extra"} {
		got := slurmtest.Recorded(t).Run(t, sbatch.Run, "sbatch", option, strings.Repeat("x", 2048), "--wrap", "true")
		if !strings.Contains(got.Stderr, option+" has 2048 bytes; the limit is 1024") {
			t.Errorf("%s: %+v", option, got)
		}
	}
}
