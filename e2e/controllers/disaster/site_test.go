package disaster

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
)

const (
	page = "docs/operator/recovery.md"
	// patience bounds a wait; no test measures time.
	patience = 2 * time.Minute
)

// site is a cluster of installed hosts whose first controller is c1.
type site struct {
	*hosts.Site
	t *testing.T
}

// newSite writes the recovery key to recovery.key in the shared directory.
func newSite(t *testing.T, controllers, nodes int) *site {
	s := &site{Site: hosts.OnLoopback(t), t: t}
	founded := s.Host("c1").Init("--no-jobs")
	s.write("recovery.key", founded.RecoveryKey+"\n")
	for i := 2; i <= controllers; i++ {
		s.Host(fmt.Sprint("c", i)).Must("muster join " + founded.Tokens.Controller)
	}
	for i := 1; i <= nodes; i++ {
		s.joinNode(fmt.Sprint("n", i))
	}
	return s
}

func (s *site) joinNode(name string) {
	s.Host(name).Must("muster join --agent-option cpus=4 " + s.Token("node"))
}

func (s *site) write(name, text string) {
	s.t.Helper()
	if err := os.WriteFile(filepath.Join(s.Shared, name), []byte(text), 0o644); err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) read(name string) string {
	data, _ := os.ReadFile(filepath.Join(s.Shared, name)) // a missing file is empty
	return string(data)
}

// submit submits a script that first adds a line to the file NAME.runs. It returns the job's id.
func (s *site) submit(host, name, flags, script string) string {
	s.t.Helper()
	s.write(name+".sh", fmt.Sprintf("#!/bin/sh\nset -e\necho run >> %s.runs\n%s\n", name, script))
	return s.Host(host).Must(fmt.Sprintf("sbatch --parsable --mem=10M -J %s %s %s.sh", name, flags, name))
}

// until is a shell command that waits for a file.
func until(file string) string { return fmt.Sprintf("until [ -e %s ]; do sleep 0.2; done", file) }

func (s *site) awaitRun(name string) {
	s.t.Helper()
	s.Eventually(name+" has started", func() bool { return s.read(name+".runs") != "" })
}

func (s *site) expectRuns(want int, names ...string) {
	s.t.Helper()
	for _, name := range names {
		if got := strings.Count(s.read(name+".runs"), "\n"); got != want {
			s.t.Errorf("%s has run %d times, want %d", name, got, want)
		}
	}
}

func (s *site) awaitOutput(host, command, want string) {
	s.t.Helper()
	s.Eventually(fmt.Sprintf("`%s` on %s shows %q", command, host, want), func() bool {
		return strings.Contains(s.Host(host).Run(command).Stdout, want)
	})
}

func (s *site) awaitState(host, job, state string) {
	s.t.Helper()
	s.awaitOutput(host, "sacct -nXP -o state -j "+job, state)
}

// expectRefusal runs a command that must fail with a message, and leave the host's files as they are.
func (s *site) expectRefusal(host, command, message string) {
	s.t.Helper()
	h := s.Host(host)
	before := listFiles(h.Layout.ConfigDir(), filepath.Join(h.Layout.ControllerDir(), "tls"), filepath.Join(h.Layout.ControllerDir(), "id"))
	outcome := h.Run(command)
	if outcome.Code == 0 || !strings.Contains(outcome.Stderr, message) {
		s.t.Fatalf("%s: exit %d, want a refusal with %q\n%s%s", command, outcome.Code, message, outcome.Stdout, outcome.Stderr)
	}
	after := listFiles(h.Layout.ConfigDir(), filepath.Join(h.Layout.ControllerDir(), "tls"), filepath.Join(h.Layout.ControllerDir(), "id"))
	if after != before {
		s.t.Fatalf("%s has changed the host's files from\n%s\nto\n%s", command, before, after)
	}
}

// listFiles describes the files at or below some paths.
func listFiles(paths ...string) string {
	var list strings.Builder
	for _, path := range paths {
		_ = filepath.WalkDir(path, func(path string, entry fs.DirEntry, err error) error {
			if err != nil {
				return nil // a missing path has no files
			}
			if info, err := entry.Info(); err == nil {
				fmt.Fprintln(&list, path, info.Size(), info.ModTime())
			}
			return nil
		})
	}
	return list.String()
}

// records is what must come back: reservations, accounts, and the checkpoints of job 1.
// The lines on a reservation's failed nodes are left out, because they show the nodes' present state.
func (s *site) records(host string) string {
	return s.Host(host).Must("scontrol show reservation | grep -Ev '^ +(FailedNodeCnt|Reason)='; sacctmgr -nP show account; " +
		"muster checkpoint list 1 | grep -o 'step-[0-9]*'")
}

// startPageJobs submits the four jobs that the page shows. Job 1 runs throughout, with a step that begins at the file "go".
// Job 2 fails at that file, which lets job 3 run. Job 4 waits for job 1.
func (s *site) startPageJobs() {
	c1 := s.Host("c1")
	c1.Must("sacctmgr -i add account physics")
	c1.Must("scontrol create reservation reservationname=maint starttime=now+2days duration=60 nodes=n3 users=root")
	s.submit("c1", "long", "-w n[1-2] -N2 --requeue",
		"mkdir step-7; echo weights > step-7/model; muster checkpoint commit step-7 --step 7; touch saved\n"+until("go")+
			"\nsrun sh -c 'echo run >> long-step.runs; "+until("finish")+"'\nsrun touch long.done")
	s.submit("c1", "short", "-w n2 --requeue", until("go")+"; exit 3")
	s.submit("c1", "prep", "-w n2 -d afterany:2", "true")
	s.submit("c1", "later", "-w n1 -d afterok:1", "true")
	s.awaitRun("short")
	s.awaitOutput("c1", "ls", "saved")
}

// continuePageJobs is the history that gets lost. It returns a job that is submitted in it and runs throughout.
func (s *site) continuePageJobs(host string) (unknown string) {
	s.write("go", "")
	s.awaitState(host, "3", "COMPLETED")
	unknown = s.submit(host, "unknown", "-w n1 --requeue", "srun sh -c 'echo run >> unknown-step.runs; "+until("finish")+"'")
	s.awaitRun("unknown-step")
	s.Eventually("both tasks of job 1 run", func() bool { return s.read("long-step.runs") == "run\nrun\n" })
	return unknown
}

// finishPageJobs checks that every job ends as it would have without the disaster, and has run once.
func (s *site) finishPageJobs(unknown string) {
	s.t.Helper()
	s.write("finish", "")
	for job, state := range map[string]string{"1": "COMPLETED", "2": "FAILED", "3": "CANCELLED", "4": "COMPLETED", unknown: "COMPLETED"} {
		s.awaitState("c1", job, state)
	}
	s.expectRuns(1, "long", "short", "prep", "later", "unknown", "unknown-step")
	s.expectRuns(2, "long-step")
}
