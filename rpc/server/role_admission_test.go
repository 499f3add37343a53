package server

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/parts/updates"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func parseSpec(t *testing.T, text string) *apiv1.JobSpec {
	t.Helper()
	spec := &apiv1.JobSpec{}
	if err := prototext.Unmarshal([]byte(text), spec); err != nil {
		t.Fatal(err)
	}
	return spec
}

// submitPastServer gives Apply a batch job with some more fields.
func (v vault) submitPastServer(t *testing.T, fields string) *apiv1.SubmitResult {
	job := batch("my job.sh")
	proto.Merge(job.Spec, parseSpec(t, fields))
	job.Spec.ScriptBlob = hashOf(job.Script)
	submit := &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{job.Spec}, Blobs: []*logv1.BlobContent{{Sha256: job.Spec.ScriptBlob, Data: job.Script}}}
	return v.apply(zelda, &logv1.Command{Op: &logv1.Command_SubmitJobs{SubmitJobs: submit}}).Submitted[0]
}

const inPlaceRules = `rules {failure: FAILURE_CLASS_USER_CODE action: RECOVERY_ACTION_IN_PLACE}
	rules {failure: FAILURE_CLASS_OUT_OF_MEMORY action: RECOVERY_ACTION_IN_PLACE}`

func TestAJobWithRolesGetsItsDefaults(t *testing.T) {
	v := newVault(t, 0)
	for given, want := range map[string]string{
		`requeue: true roles {service: true} recovery {auto_resume: true hang {timeout_s: 60}}`: `automatic_recovery: true
			roles {name: "my_job.sh" service: true} recovery {` + inPlaceRules + `}`,
		`requeue: true roles {service: true} recovery {rules {failure: FAILURE_CLASS_USER_CODE action: RECOVERY_ACTION_FAIL}}`: `
			automatic_recovery: true roles {name: "my_job.sh" service: true}
			recovery {rules {failure: FAILURE_CLASS_USER_CODE action: RECOVERY_ACTION_FAIL}
				rules {failure: FAILURE_CLASS_OUT_OF_MEMORY action: RECOVERY_ACTION_IN_PLACE}}`,
		`roles {service: true group_size: 1}`:               `roles {name: "my_job.sh" service: true group_size: 1 restart_scope: RESTART_SCOPE_JOB}`,
		`requeue: true roles {name: "a" probe {tcp: true}}`: `roles {name: "a" probe {tcp: true}}`,
		`requeue: true roles {name: "a"} roles {service: true shared {nodes: 1}}`: `automatic_recovery: true
			roles {name: "a"} roles {name: "role1" service: true shared {nodes: 1}}`,
	} {
		result := v.submitPastServer(t, given)
		if result.Refusal != nil {
			t.Fatalf("%s: %v", given, result.Refusal)
		}
		spec := v.job(result.JobId).Spec
		got := &apiv1.JobSpec{Roles: spec.Roles, Recovery: spec.Recovery, AutomaticRecovery: spec.AutomaticRecovery}
		if !proto.Equal(got, parseSpec(t, want)) {
			t.Errorf("%s:\n got %v\nwant %s", given, got, want)
		}
	}
}

func TestApplyRefusesBadRoles(t *testing.T) {
	v := newVault(t, 0)
	for given, want := range map[string]string{
		`kind: JOB_KIND_RUN args: "true" roles {}`:          "only a batch job",
		`roles {} roles {component: 1}`:                     "one for each component",
		`roles {shared {nodes: 1}}`:                         "one for each component",
		`roles {} roles {shared {nodes: 2}}`:                "shares 2 nodes",
		`roles {} roles {component: 1 shared {nodes: 1}}`:   "does not exist",
		`roles {name: "role1"} roles {shared {nodes: 1}}`:   "another role has this name",
		`roles {name: "../x"}`:                              "change --job-name",
		`roles {probe {}}`:                                  "the probe is empty",
		`roles {probe {http_path: "/ HTTP/1.0\r\n"}}`:       "characters of a URL",
		`roles {next_args: "sh"}`:                           "only an update sets",
		`roles {} recovery {group_size: 1}`:                 "set group_size of a role",
		`roles {service: true} resources {nodes_min: 5000}`: "at most 4096",
	} {
		if refusal := v.submitPastServer(t, given).Refusal; refusal.GetReason() != "ROLE_INVALID" || !strings.Contains(refusal.Sentence, want) {
			t.Errorf("%s: %v, want %q", given, refusal, want)
		}
	}
}

// The submit hook is shown JobChange.After, so that a site's limits also bind a service that grows.
func TestAChangedServiceIsCheckedAsItWillBe(t *testing.T) {
	v := newVault(t, 0)
	id := v.submitPastServer(t, `requeue: true roles {name: "a" service: true} resources {nodes_min: 2 ntasks: 4}`).JobId
	before := proto.CloneOf(v.job(id))
	after := func(request *apiv1.UpdateJobRequest) *apiv1.JobSpec {
		return updates.JobChange{View: v.members[0].View(), Job: v.job(id), Request: request, Caller: zelda}.After()
	}
	scaled := after(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Role{Role: &apiv1.RoleChange{Name: "a", Replicas: 5}}})
	if r := scaled.Resources; r.NodesMin != 5 || r.Ntasks != 10 || !proto.Equal(before, v.job(id)) {
		t.Errorf("scaled to %v; the stored job is %v", r, v.job(id))
	}
	restart := &apiv1.RestartRequest{Recovery: &apiv1.RecoveryPolicy{AutoResume: new(true)}}
	if got := after(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Restart{Restart: restart}}); !proto.Equal(got.Recovery, before.Spec.Recovery) {
		t.Errorf("a restart makes a training of a service: %v", got.Recovery)
	}
}
