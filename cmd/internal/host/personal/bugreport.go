package personal

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/muster-hpc/muster/cmd/internal/host/bugreport"
	"github.com/muster-hpc/muster/cmd/internal/host/doctor"
	"github.com/muster-hpc/muster/cmd/internal/host/startcheck"
)

const (
	// DirVariable names the run directory for the commands and jobs of its cluster.
	DirVariable = "MUSTER_START_DIR"
	// variablesFile has the variables whose values a report must not show. It is as private as the keys, and is never packed.
	variablesFile = "variables"
	// A report has the last allocations, whose logs share reportBytes each. It then fits into an issue tracker.
	reportedAllocations, reportBytes = 3, 32 << 20
)

// transcript gets a copy of the coordinator's messages. Slurm's output file has them too, but with the job's output
// between them.
var transcript atomic.Pointer[os.File]

func transcribe(line string) {
	if file := transcript.Load(); file != nil {
		fmt.Fprintln(file, line)
	}
}

// beginTranscript keeps what a bug report needs. The file stays open until the process ends.
func beginTranscript(planDir, script string) error {
	variables := append(environmentWithout(isOuterVariable), bugreport.FindAssignments(script)...)
	if err := os.WriteFile(filepath.Join(planDir, variablesFile), []byte(strings.Join(variables, "\x00")), 0o600); err != nil {
		return err
	}
	file, err := os.OpenFile(filepath.Join(planDir, "start.log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	transcript.Store(file)
	return err
}

// listPlanDirs returns the log directories of the allocations, the latest first.
func (d runDir) listPlanDirs() (dirs []string) {
	entries, _ := os.ReadDir(d.path("logs")) // A start may have failed before it had logs.
	for _, entry := range entries {
		if entry.IsDir() {
			dirs = append(dirs, d.path("logs", entry.Name()))
		}
	}
	startTime := func(dir string) string { return dir[strings.LastIndex(dir, "-")+1:] }
	slices.SortFunc(dirs, func(a, b string) int { return strings.Compare(startTime(b), startTime(a)) })
	return dirs
}

// ReadChecks returns the findings of the latest start in a run directory, if it has any.
func ReadChecks(path string) (findings doctor.Report) {
	if dirs := runDir(path).listPlanDirs(); len(dirs) > 0 {
		text, _ := os.ReadFile(filepath.Join(dirs[0], checksFile))
		_ = json.Unmarshal(text, &findings)
	}
	return findings
}

// WriteBugReport packs versions, and the logs and start checks of a run directory unless path is empty. It needs no cluster.
func WriteBugReport(ctx context.Context, w io.Writer, path string) error {
	var planDirs []string
	if path != "" {
		if _, err := os.Stat(runDir(path).path("lock")); err != nil {
			return fmt.Errorf("%s is no run directory (%w); leave it out if `muster start` has created none", path, err)
		}
		planDirs = runDir(path).listPlanDirs()
	}
	variables := environmentWithout(isOuterVariable)
	for _, dir := range planDirs { // A job may come from any earlier allocation.
		text, _ := os.ReadFile(filepath.Join(dir, variablesFile))
		variables = append(variables, strings.Split(string(text), "\x00")...)
	}
	archive := bugreport.New(w, variables)
	archive.Add("versions.txt", startcheck.DescribeSystem().Message+"\n"+describeSlurm(ctx))
	for _, dir := range planDirs[:min(len(planDirs), reportedAllocations)] {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, entry := range entries {
			name, source := filepath.Join(filepath.Base(dir), entry.Name()), filepath.Join(dir, entry.Name())
			switch {
			case strings.HasSuffix(name, ".agent.log"):
				archive.AddFile(name, source, reportBytes/2/int64(len(entries)))
			case strings.HasSuffix(name, ".log") || entry.Name() == checksFile:
				archive.AddFile(name, source, reportBytes/10)
			}
		}
	}
	return archive.Close()
}

// describeSlurm returns the site's version and those of its settings that change how a step runs.
func describeSlurm(ctx context.Context) string {
	wanted := []string{"SLURM_VERSION", "ProctrackType", "TaskPlugin", "SelectType", "SelectTypeParameters", "GresTypes", "MpiDefault",
		"SwitchType", "JobContainerType", "LaunchParameters", "PrologFlags", "PreemptMode", "KillWait", "SlurmdTimeout", "SrunPortRange"}
	settings, err := askSlurm(ctx, "scontrol", "show", "config")
	if err != nil {
		return fmt.Sprintln("Slurm cannot be asked:", err)
	}
	var kept strings.Builder
	for line := range strings.Lines(settings) {
		if name, _, _ := strings.Cut(line, " "); slices.Contains(wanted, name) {
			kept.WriteString(line)
		}
	}
	return kept.String()
}
