package recovery

import (
	"context"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// given reads "--name=value" words.
func given(words ...string) func(string) []string {
	return func(name string) []string {
		var texts []string
		for _, word := range words {
			if text, ok := strings.CutPrefix(word, "--"+name+"="); ok {
				texts = append(texts, text)
			}
		}
		return texts
	}
}

func TestEveryOptionChangesTheSpecification(t *testing.T) {
	for word, want := range map[string]string{
		"--on-failure=hardware:in-place":                      `recovery{rules{failure:FAILURE_CLASS_HARDWARE action:RECOVERY_ACTION_IN_PLACE}} automatic_recovery:true`,
		"--on-failure=user-code:requeue:3,Out_Of_Memory:hold": `recovery{rules{failure:FAILURE_CLASS_USER_CODE action:RECOVERY_ACTION_REQUEUE tries:3} rules{failure:FAILURE_CLASS_OUT_OF_MEMORY action:RECOVERY_ACTION_HOLD}}`,
		"--on-failure=exit=16-17:requeue:3":                   `recovery{exit_rules{first_code:16 last_code:17 action:RECOVERY_ACTION_REQUEUE tries:3}}`,
		"--on-failure=hang:requeue-front":                     `recovery{rules{failure:FAILURE_CLASS_HANG action:RECOVERY_ACTION_REQUEUE_FRONT} hang{}}`,
		"--on-failure=time-limit:requeue,preemption:fail":     `recovery{rules{failure:FAILURE_CLASS_TIME_LIMIT action:RECOVERY_ACTION_REQUEUE} rules{failure:FAILURE_CLASS_PREEMPTION action:RECOVERY_ACTION_FAIL}}`,
		"--spares=2":                `recovery{spares:2} automatic_recovery:true`,
		"--spares=5%":               `recovery{spare_percent:5} automatic_recovery:true`,
		"--local-dir=2G":            `checkpoint{local_dir_mb:2048}`,
		"--stalled-tries=7":         `recovery{stalled_tries:7}`,
		"--checkpoint-dir=out/ckpt": `checkpoint{directories:"/home/u%%1/out/ckpt"}`,
		"--checkpoint-dir=/a/%j --checkpoint-format=torch-dcp":         `checkpoint{directories:"/a/%j" format:CHECKPOINT_FORMAT_TORCH_DCP}`,
		"--checkpoint-dir=/a --checkpoint-dir=/b/ --checkpoint-keep=3": `checkpoint{directories:"/a" directories:"/b" keep:3}`,
		"--checkpoint-dir=/a --checkpoint-accept=older,unknown":        `checkpoint{directories:"/a" accept_older:true accept_unknown:true}`,
		"--resume-args=--resume_'{path}'":                              `checkpoint{resume_args:"--resume_{path}"}`,
		`--resume-args='{"at":{step}}'`:                                `checkpoint{resume_args:"{\"at\":{step}}"}`,
		"--hang-timeout=auto":                                          `recovery{hang{}}`,
		"--hang-timeout=auto --auto-resume=1":                          `recovery{auto_resume:true hang{least_timeout_s:600}} automatic_recovery:true`,
		"--hang-timeout=90s":                                           `recovery{hang{timeout_s:90}}`,
		"--hang-timeout=10":                                            `recovery{hang{timeout_s:600}}`,
		"--hang-timeout=0:30:00 --progress-file=log/%x":                `recovery{hang{timeout_s:1800 file:"/home/u%%1/log/%x"}}`,
		"--progress-file=/l":                                           `recovery{hang{file:"/l"}}`,
		"":                                                             ``,
	} {
		spec := &apiv1.JobSpec{WorkDir: "/home/u%1", Requeue: true}
		if err := Fill(spec, Usual, nil, given(strings.Fields(word)...)); err != nil {
			t.Errorf("%s: %v", word, err)
			continue
		}
		wanted := &apiv1.JobSpec{}
		if err := prototext.Unmarshal([]byte(want), wanted); err != nil {
			t.Fatal(err)
		}
		wanted.WorkDir, wanted.Requeue = "/home/u%1", true
		if !proto.Equal(spec, wanted) {
			t.Errorf("%s: got %v, want %v", word, spec, wanted)
		}
	}
}

func TestWrongValuesGetASentenceWithThePossibleOnes(t *testing.T) {
	for word, want := range map[string]string{
		"--on-failure=hardware":                                      "CLASS:ACTION",
		"--on-failure=exit=0:requeue":                                "from 1 to 255",
		"--on-failure=exit=9-256:hold":                               "from 1 to 255",
		"--on-failure=exit=1-9:hold,exit=9:fail":                     "two rules",
		"--on-failure=gpu:requeue":                                   "hardware, hang, preemption, user-code, out-of-memory, time-limit",
		"--on-failure=launch:requeue":                                "hardware, hang",
		"--on-failure=hardware:restart":                              "in-place, requeue, requeue-front, hold, fail",
		"--on-failure=hardware:requeue:many":                         "not a positive number",
		"--on-failure=hardware:hold:3":                               "hold does not restart the job",
		"--on-failure=hang:hold --on-failure=hang:fail":              "two rules for hang",
		"--spares=-1":                                                "2 or 5%",
		"--spares=101%":                                              "100%",
		"--spares=2 --on-failure=hardware:requeue":                   "keeps its nodes",
		"--stalled-tries=0":                                          "not a positive number",
		"--checkpoint-dir=":                                          "name a directory",
		"--checkpoint-format=orbax":                                  "needs --checkpoint-dir",
		"--checkpoint-dir=/a --checkpoint-format=pickle":             "torch-dcp, torchtitan, megatron, deepspeed",
		"--local-dir=/scratch":                                       "give a size",
		"--local-dir=":                                               "give a size",
		"--checkpoint-keep=3":                                        "needs --checkpoint-dir",
		"--checkpoint-dir=/a --checkpoint-accept=any":                "older, unknown",
		"--resume-args=":                                             "--resume {path}",
		"--resume-args='x":                                           "not closed",
		"--resume-args={pth}":                                        "{path} for the checkpoint's path or {step}",
		"--resume-args=--at={step}-{Path}":                           "unknown placeholder {Path}",
		"--hang-timeout=soon":                                        "or auto",
		"--hang-timeout=0":                                           "or auto",
		"--hang-timeout=10ms":                                        "at least a second",
		"--progress-file=":                                           "name a file",
		`--progress-pattern=step(\d+)`:                               "its groups have no names",
		strings.TrimSpace(strings.Repeat("--checkpoint-dir=/a ", 9)): "at most 8 are scanned",
	} {
		err := Fill(&apiv1.JobSpec{WorkDir: "/w", Requeue: true}, Usual, nil, given(strings.Fields(word)...))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, expected %q", word, err, want)
		}
	}
}

func TestAJobThatSomebodyWaitsForBeginsAgainOnlyOnRequest(t *testing.T) {
	for _, c := range []struct {
		mode    Mode
		words   string
		requeue bool
		refused string
	}{
		{OnRequest, "", false, ""},
		{OnRequest, "--on-failure=hardware:in-place --spares=1", true, ""},
		{OnRequest, "--on-failure=hardware:fail", false, ""},
		{OnRequest, "--hang-timeout=auto --checkpoint-dir=/a", false, ""},
		{OnRequest, "--spares=1", false, "only with --on-failure"},
		{OnRequest, "--resume-args=x", false, "only with --on-failure"},
		{Never, "--on-failure=hardware:fail", false, ""},
		{Never, "--on-failure=hardware:hold", false, "--no-requeue forbids it"},
		{Never, "--stalled-tries=2", false, "--no-requeue forbids it"},
	} {
		spec := &apiv1.JobSpec{WorkDir: "/w"}
		err := Fill(spec, c.mode, nil, given(strings.Fields(c.words)...))
		switch {
		case c.refused == "" && (err != nil || spec.Requeue != c.requeue):
			t.Errorf("mode %d %s: requeue %v, %v", c.mode, c.words, spec.Requeue, err)
		case c.refused != "" && (err == nil || !strings.Contains(err.Error(), c.refused)):
			t.Errorf("mode %d %s: %v, expected %q", c.mode, c.words, err, c.refused)
		}
	}
}

func TestWhereAProcessRunsIsReadFromItsEnvironment(t *testing.T) {
	for text, want := range map[string]struct{ job, attempt, rank uint32 }{
		"":               {0, 0, 99},
		"SLURM_JOB_ID=7": {7, 0, 99}, // salloc's shell
		"SLURM_JOB_ID=7 MUSTER_JOB_ID=7 MUSTER_ATTEMPT=2 SLURM_PROCID=0":                 {7, 2, 99}, // a batch script
		"SLURM_JOB_ID=7 MUSTER_JOB_ID=7 MUSTER_ATTEMPT=2 SLURM_PROCID=5 SLURM_STEP_ID=0": {7, 2, 5},
		"SLURM_JOB_ID=8 MUSTER_JOB_ID=7 MUSTER_ATTEMPT=2":                                {8, 0, 99}, // salloc within a job
		"SLURM_JOB_ID=x": {0, 0, 99},
	} {
		in := Find(func(name string) string {
			for _, word := range strings.Fields(text) {
				if text, ok := strings.CutPrefix(word, name+"="); ok {
					return text
				}
			}
			return ""
		})
		rank := uint32(99)
		if in.Rank != nil {
			rank = *in.Rank
		}
		if in.Job != want.job || in.Attempt != want.attempt || rank != want.rank {
			t.Errorf("%s: %+v, rank %d", text, in, rank)
		}
	}
}

// updater keeps requests.
type updater struct {
	seen []*apiv1.UpdateJobRequest
}

func (u *updater) UpdateJob(_ context.Context, r *apiv1.UpdateJobRequest) (*apiv1.UpdateJobResponse, error) {
	u.seen = append(u.seen, r)
	return &apiv1.UpdateJobResponse{}, nil
}

func TestTheCallersOwnJobIsRequeuedLastAndWithItsAttempt(t *testing.T) {
	in := Inside{Job: 7, Attempt: 2}
	for _, c := range []struct {
		in   Inside
		ids  []uint32
		want []string
	}{
		{Inside{}, []uint32{7, 8}, []string{"7,8 0"}},
		{Inside{Job: 7}, []uint32{7}, []string{"7 0"}},
		{in, []uint32{8}, []string{"8 0"}},
		{in, []uint32{7}, []string{"7 2"}},
		{in, []uint32{7, 8, 9}, []string{"8,9 0", "7 2"}},
	} {
		u := &updater{}
		if _, err := Requeue(t.Context(), u, c.in, true, func() string { return "id" }, c.ids...); err != nil {
			t.Errorf("%v: %v", c.ids, err)
		}
		var got []string
		for _, r := range u.seen {
			var ids []string
			for _, id := range r.JobIds {
				ids = append(ids, string(rune('0'+id)))
			}
			got = append(got, strings.Join(ids, ",")+" "+string(rune('0'+r.Attempt)))
			if !r.GetRequeue() || !r.RequeueHold || r.RequestId == "" {
				t.Errorf("%v", r)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%v in %+v: %q, expected %q", c.ids, c.in, got, c.want)
		}
	}
}
