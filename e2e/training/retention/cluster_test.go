package retention

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// saveScript copies the files that $STAGE/list names, in that order, into $OUT. A later attempt only says what it was given.
const saveScript = `#!/bin/sh
stage=$STAGE$SLURM_ARRAY_TASK_ID
if [ "$MUSTER_ATTEMPT" != 1 ]; then
	echo "from=$MUSTER_CHECKPOINT_PATH" > $stage/resumed.tmp && mv $stage/resumed.tmp $stage/resumed
	exec sleep 600
fi
until [ -e "$GO" ]; do sleep 0.2; done
while read -r file; do
	mkdir -p "$(dirname "$OUT/$file")" && cp "$stage/$file" "$OUT/$file" || exit 1
done < $stage/list
exec sleep 600
`

// scenario is the jobs that save into one directory.
type scenario struct {
	t   *testing.T
	c   *cluster.Cluster
	api *client.Client
	out string
}

// stage prepares what a job will save, and returns the directory.
func (s *scenario) stage(name string, write func(d *disk, dir string)) string {
	dir := s.out + ".stage-" + name
	d := &disk{t: s.t, now: time.Now().Add(-time.Hour)}
	write(d, dir)
	var files []string
	times := map[string]time.Time{}
	d.check(filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			name := strings.TrimPrefix(path, dir+"/")
			files, times[name] = append(files, name), info.ModTime()
		}
		return err
	}))
	slices.SortFunc(files, func(a, b string) int { return times[a].Compare(times[b]) })
	d.write(dir+"/list", []byte(strings.Join(files, "\n")+"\n"))
	return dir
}

// submit starts a job or an array that declares these directories below out, and returns its id.
func (s *scenario) submit(stage, array string, keep uint32, directories ...string) string {
	s.t.Helper()
	for i, dir := range directories {
		directories[i] = filepath.Join(s.out, dir)
	}
	spec := &apiv1.JobSpec{
		Name: "train", Kind: apiv1.JobKind_JOB_KIND_BATCH, WorkDir: s.c.Dir, Requeue: true, Umask: 0o22, Array: array, TimeLimitS: 600,
		Resources:  &apiv1.ResourceRequest{NodesMin: 1, Ntasks: 1, CpusPerTask: 1, MemoryPerNodeMb: 10},
		Checkpoint: &apiv1.CheckpointOptions{Directories: directories, ScanIntervalS: 5, Keep: keep},
	}
	environment := strings.Join(append(slices.Clone(s.c.Env), "STAGE="+stage, "OUT="+s.out, "GO="+filepath.Join(s.c.Dir, "go"), ""), "\x00")
	answer, err := s.api.Jobs().SubmitJobs(s.t.Context(), &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{
		{Spec: spec, Script: []byte(saveScript), Environment: []byte(environment)}}})
	if err != nil || answer.Results[0].Refusal != nil {
		s.t.Fatalf("submit: %v, %v", answer, err)
	}
	return fmt.Sprint(answer.Results[0].JobId)
}

// entered waits until the job's ledger has had this many complete checkpoints.
func (s *scenario) entered(job string, count int) {
	s.t.Helper()
	s.c.Eventually(cluster.Slack(2*time.Minute), fmt.Sprintf("job %s has entered %d checkpoints", job, count), func() bool {
		var list apiv1.ListCheckpointsResponse
		err := protojson.Unmarshal([]byte(s.c.Must(s.c.Dir, "muster", "checkpoint", "list", job, "--json")), &list)
		complete := slices.DeleteFunc(list.Checkpoints, func(c *apiv1.Checkpoint) bool {
			return c.Verdict != apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE
		})
		return err == nil && len(complete) >= count
	})
}

// left waits until exactly these checkpoints are on disk. A checkpoint that was removed in error never comes back.
func (s *scenario) left(want string, patterns ...string) {
	s.t.Helper()
	defer func() {
		if s.t.Failed() {
			s.t.Logf("left: %s", matching(s.out, patterns...))
		}
	}()
	s.c.Eventually(cluster.Slack(time.Minute), "what is left is "+want, func() bool { return matching(s.out, patterns...) == want })
}

// resumes requeues a job and checks the path that its next attempt is given; "" is none.
func (s *scenario) resumes(job, stage, want string) {
	s.t.Helper()
	s.c.Must(s.c.Dir, "scontrol", "requeue", job)
	s.c.Eventually(cluster.Slack(2*time.Minute), "job "+job+" has restarted", func() bool { return exists(stage + "/resumed") })
	got, _ := os.ReadFile(stage + "/resumed")
	if from := strings.TrimPrefix(strings.TrimSpace(string(got)), "from="); strings.TrimPrefix(from, s.out+"/") != want {
		s.t.Errorf("job %s resumes from %q, want %q", job, from, want)
	}
}

func (s *scenario) prune(want []string, args ...string) {
	s.t.Helper()
	got := strings.ReplaceAll(s.c.Must(s.c.Dir, "muster", append([]string{"checkpoint", "prune"}, args...)...), s.out+"/", "")
	for _, w := range want {
		if !strings.Contains(got, w) {
			s.t.Errorf("prune %s does not say %q:\n%s", strings.Join(args, " "), w, got)
		}
	}
}

func stepsOf(pattern string, steps ...int) func(d *disk, dir string) {
	return func(d *disk, dir string) {
		for _, step := range steps {
			d.torchSave(filepath.Join(dir, fmt.Sprintf(pattern, step)))
		}
	}
}

// cases each submit their jobs and return the checks. All jobs run at once, because a checkpoint must lie still for a while before it counts.
var cases = map[string]func(s *scenario) (check func()){
	"array elements in one directory": func(s *scenario) func() {
		one, two := s.stage("1", stepsOf("run1/step%d.pt", 100, 200, 300)), s.stage("2", stepsOf("run2/step%d.pt", 400, 500, 600))
		id := s.submit(strings.TrimSuffix(one, "1"), "1-2", 2, ".")
		return func() {
			s.entered(id+"_1", 3)
			s.entered(id+"_2", 3)
			s.left("run1/step200.pt run1/step300.pt run2/step500.pt run2/step600.pt", "*/*")
			s.resumes(id+"_1", one, "run1/step300.pt")
			s.resumes(id+"_2", two, "run2/step600.pt")
		}
	},
	"two jobs in one directory": func(s *scenario) func() {
		small, large := s.stage("small", stepsOf("small/step%d.pt", 100, 200)), s.stage("large", stepsOf("large/step%d.pt", 400, 500))
		first, second := s.submit(small, "", 1, "."), s.submit(large, "", 1, ".")
		return func() {
			s.entered(first, 4)
			s.entered(second, 4)
			s.prune([]string{"large/step400.pt (job " + second + " may have written it", "Nothing to remove"}, first)
			s.resumes(first, small, "")
			s.left("large/step400.pt large/step500.pt small/step100.pt small/step200.pt", "*/*")
		}
	},
	"actor and critic": func(s *scenario) func() {
		id := s.submit(s.stage("", func(d *disk, dir string) {
			stepsOf("actor/step%d.pt", 100)(d, dir)
			stepsOf("critic/step%d.pt", 100, 200, 300)(d, dir)
		}), "", 1, "actor", "critic")
		return func() {
			s.entered(id, 4)
			s.left("actor/step100.pt critic/step100.pt critic/step300.pt", "*/*")
		}
	},
	"model and optimizer": func(s *scenario) func() {
		id := s.submit(s.stage("", func(d *disk, dir string) {
			for _, step := range []string{"/100", "/200"} {
				d.distributed(dir+step+"/model", false)
				d.distributed(dir+step+"/optim", true)
			}
		}), "", 1, ".")
		return func() {
			s.entered(id, 4)
			s.left("200/model 200/optim", "*/*")
		}
	},
	"a last save without optimizer": func(s *scenario) func() {
		stage := s.stage("", func(d *disk, dir string) {
			d.distributed(dir+"/step-100", true)
			d.distributed(dir+"/step-200", true)
			d.distributed(dir+"/step-300", false)
		})
		id := s.submit(stage, "", 1, ".")
		return func() {
			s.entered(id, 3)
			s.left("step-200 step-300", "*")
			s.resumes(id, stage, "step-200")
		}
	},
	"averaged weights": func(s *scenario) func() {
		stage := s.stage("", func(d *disk, dir string) {
			d.torchSave(dir + "/ckpt_step100.pt")
			for _, step := range []string{"200", "300", "400"} {
				d.safetensors(dir + "/ema_step" + step + ".safetensors")
			}
		})
		id := s.submit(stage, "", 2, ".")
		return func() {
			s.entered(id, 4)
			s.left("ckpt_step100.pt ema_step300.safetensors ema_step400.safetensors", "*")
			s.resumes(id, stage, "ckpt_step100.pt")
		}
	},
	"the best model": func(s *scenario) func() {
		id := s.submit(s.stage("", trainerRun), "", 2, ".")
		return func() {
			s.entered(id, 4)
			s.left("checkpoint-100 checkpoint-300 checkpoint-400", "*")
		}
	},
	"the prune command": func(s *scenario) func() {
		id := s.submit(s.stage("", trainerRun), "", 0, ".")
		return func() {
			s.entered(id, 4)
			s.prune([]string{"Would keep step 200", "--checkpoint-keep is not set"}, id, "--dry-run")
			s.prune([]string{
				"checkpoint-100 (checkpoint-300/trainer_state.json names it as best_model_checkpoint)", "Would remove step 200",
				"checkpoint-200 (2 newer steps replace it)", "checkpoint-300 (it is among the newest 2 of its series)",
			}, id, "--keep", "2", "--dry-run")
			var report apiv1.RetentionReport
			err := protojson.Unmarshal([]byte(s.c.Must(s.c.Dir, "muster", "checkpoint", "prune", id, "--keep=1", "--dry-run", "--json")), &report)
			if err != nil || len(report.Checkpoints) != 2 || len(report.Decisions) != 4 {
				s.t.Errorf("--json: %v, %v", &report, err)
			}
			s.left("checkpoint-100 checkpoint-200 checkpoint-300 checkpoint-400", "*")
			s.prune([]string{"Kept step 100", "Removed step 200", "Removed step 300"}, id, "--keep", "1")
			s.left("checkpoint-100 checkpoint-400", "*")
		}
	},
}

func trainerRun(d *disk, dir string) {
	for step := uint64(100); step <= 400; step += 100 {
		d.trainer(fmt.Sprintf("%s/checkpoint-%d", dir, step), step, "./out/checkpoint-100")
	}
}

func TestAClusterKeepsTheOnlyCopyOfEverything(t *testing.T) {
	const jobs = 10
	c := cluster.Up(t, "--nodes", "3")
	api := c.Client()
	scenarios, checks := map[string]*scenario{}, map[string]func(){}
	for name, begin := range cases {
		scenarios[name] = &scenario{t: t, c: c, api: api, out: filepath.Join(c.Dir, strings.ReplaceAll(name, " ", "-"))}
		checks[name] = begin(scenarios[name])
	}
	c.Eventually(cluster.Slack(time.Minute), "all jobs run", func() bool {
		return len(strings.Fields(c.Must(c.Dir, "squeue", "-h", "-t", "R", "-o", "%i"))) == jobs
	})
	if err := os.WriteFile(filepath.Join(c.Dir, "go"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	for name, check := range checks {
		t.Run(name, func(t *testing.T) {
			scenarios[name].t, scenarios[name].c = t, c.For(t)
			check()
		})
	}
}
