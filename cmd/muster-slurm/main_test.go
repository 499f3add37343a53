package main

import (
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

var wasBuiltAtStart = apiv1.File_muster_api_v1_job_proto != nil

func TestDescriptorsAreBuiltAtTheFirstUseOfReflection(t *testing.T) {
	if wasBuiltAtStart || !hasLazyDescriptors {
		t.Fatal("the descriptors were built during initialisation; run `make generate`")
	}
	job := &apiv1.Job{Spec: &apiv1.JobSpec{Name: "train"}}
	if clone := proto.CloneOf(job); clone.GetSpec().GetName() != "train" {
		t.Errorf("the clone is %v", clone)
	}
	if name := apiv1.JobState_JOB_STATE_COMPLETED.String(); name != "JOB_STATE_COMPLETED" {
		t.Errorf("the state's name is %s", name)
	}
}
