package jobinput

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

type change func(*apiv1.JobSubmission)

func hashOfWork(t *testing.T, edit change) []byte {
	t.Helper()
	job := &apiv1.JobSubmission{IdempotencyKey: "k", Script: []byte("#!/bin/sh\ntrain\n"), Spec: &apiv1.JobSpec{WorkDir: "/run7"}}
	edit(job)
	if err := Normalize(job); err != nil {
		t.Fatal(err)
	}
	key, err := Key(job, "")
	if err != nil {
		t.Fatal(err)
	}
	return key.WorkSha256
}

func TestWorkIsTheSameWhateverTheCallersCircumstances(t *testing.T) {
	first := hashOfWork(t, func(*apiv1.JobSubmission) {})
	for name, edit := range map[string]change{
		"host":        func(j *apiv1.JobSubmission) { j.Spec.SubmitHost, j.Spec.SubmitMounts = "login2", []string{"/home"} },
		"environment": func(j *apiv1.JobSubmission) { j.Environment, j.Env = []byte("A=1\x00"), map[string]string{"B": "2"} },
		"umask":       func(j *apiv1.JobSubmission) { j.Spec.Umask = 0o77 },
		"times":       func(j *apiv1.JobSubmission) { j.Spec.BeginTime, j.Spec.Deadline = timestamppb.Now(), timestamppb.Now() },
		"script_text": func(j *apiv1.JobSubmission) { j.Script, j.ScriptText = nil, string(j.Script) },
		"limits": func(j *apiv1.JobSubmission) {
			j.Spec.TaskOptions = &apiv1.TaskOptions{Rlimits: []*apiv1.ResourceLimit{{Name: "NOFILE", Soft: 1}}}
		},
	} {
		if !bytes.Equal(hashOfWork(t, edit), first) {
			t.Errorf("%s changes the work", name)
		}
	}
	for name, edit := range map[string]change{
		"script":     func(j *apiv1.JobSubmission) { j.Script = []byte("#!/bin/sh\nevaluate\n") },
		"arguments":  func(j *apiv1.JobSubmission) { j.Spec.Args = []string{"--fast"} },
		"directory":  func(j *apiv1.JobSubmission) { j.Spec.WorkDir = "/run8" },
		"resources":  func(j *apiv1.JobSubmission) { j.Spec.Resources = &apiv1.ResourceRequest{NodesMin: 2} },
		"directives": func(j *apiv1.JobSubmission) { j.ApplyDirectives = proto.Bool(true) },
	} {
		if bytes.Equal(hashOfWork(t, edit), first) {
			t.Errorf("%s does not change the work", name)
		}
	}
}

// Stored keys outlive an upgrade, so the hash must not change.
func TestHashOfWorkIsFrozen(t *testing.T) {
	const want = "aac0725a200507c511f54f1bfd77362c692e02b6f3a2af5e24bf1dceecd01d7d"
	if got := hex.EncodeToString(hashOfWork(t, func(*apiv1.JobSubmission) {})); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestMalformedKeysAreRefused(t *testing.T) {
	for _, keys := range [][]string{{"a", "a"}, {"a\nb"}, {strings.Repeat("k", 9)}} {
		var jobs []*apiv1.JobSubmission
		for _, key := range keys {
			jobs = append(jobs, &apiv1.JobSubmission{IdempotencyKey: key})
		}
		if _, err := CountKeys(jobs, 8); err == nil {
			t.Errorf("%q is accepted", keys)
		}
	}
}

func TestEnvReplacesVariablesOfTheEnvironment(t *testing.T) {
	job := &apiv1.JobSubmission{Environment: []byte("A=1\x00B=2\x00"), Env: map[string]string{"C": "x=y", "A": ""}}
	if err := MergeEnv(job); err != nil || string(job.Environment) != "B=2\x00A=\x00C=x=y\x00" {
		t.Errorf("got %q, %v", job.Environment, err)
	}
	for _, env := range []map[string]string{{"": "1"}, {"A=B": "1"}, {"A": "1\x00B=2"}} {
		if err := MergeEnv(&apiv1.JobSubmission{Env: env}); err == nil {
			t.Errorf("%q is accepted", env)
		}
	}
}
