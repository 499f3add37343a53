package pipeline

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestArchivedJobsKeepTheirKeysOutcomesAndLogs(t *testing.T) {
	config := filepath.Join(t.TempDir(), "cluster.json")
	const archivesAtOnce = `{"cluster_name":"dev","partitions":[{"name":"main","nodes":"ALL","is_default":true}],"settings":{"archive_after_s":1}}`
	if err := os.WriteFile(config, []byte(archivesAtOnce), 0o644); err != nil {
		t.Fatal(err)
	}
	s := newSite(t, "--controllers", "1", "--nodes", "2", "--config", config)
	watch, err := s.Client().Jobs().WatchJobs(s.deadline(time.Minute), &apiv1.WatchJobsRequest{})
	if err == nil {
		_, err = watch.Receive()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Close()
	submitSingle := []string{"submit", "--idempotency-key", "single", "--wait", "--wrap", "echo single; exit 3"}
	s.Run(s.Dir, "muster", submitSingle...)
	const array = `"idempotencyKey":"array","scriptText":"#!/bin/sh\necho $SLURM_ARRAY_TASK_ID\nexit $SLURM_ARRAY_TASK_ID\n",` +
		`"spec":{"array":"0-2","workDir":%q,"resources":{"nodeList":["n2"]}}`
	id := s.submit(array, s.Dir).JobId
	for removed := 0; removed < 4; {
		changes, err := watch.Receive()
		if err != nil {
			t.Fatalf("%d of 4 records have left the state: %v", removed, err)
		}
		removed += len(changes.Removed)
	}
	s.Dev("kill", "n2")

	if again := s.Run(s.Dir, "muster", submitSingle...); again.Code != 3 || !strings.HasPrefix(again.Stdout, "Already submitted as job 1\n") {
		t.Errorf("the job again: %+v", again)
	}
	if again := s.submit(array, s.Dir); again.JobId != id || !again.Repeated {
		t.Errorf("the array again: %v", again)
	}
	if whole := s.wait(`{"jobId":%d}`, id); whole.GetExitCode() != 2 || len(whole.Elements) != 2 || whole.Elements[1].Count != 2 {
		t.Errorf("the array: %v", whole)
	}
	if element := s.wait(`{"jobId":%d,"arrayIndex":0}`, id); element.State != apiv1.JobState_JOB_STATE_COMPLETED {
		t.Errorf("an element: %v", element)
	}
	if piece := s.log(`{"jobId":%d,"arrayIndex":1}`, id); piece.Text != "1\n" || !piece.GetEnd() {
		t.Errorf("the log of an element: %v", piece)
	}
	for _, args := range [][]string{{"logs", "1"}, {"logs", "--follow", "1"}} {
		if got := s.Must(s.Dir, "muster", args...); got != "single" {
			t.Errorf("muster %v: %q", args, got)
		}
	}
}
