package snapshot

import (
	"bytes"
	"errors"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestRecordIsKnownOnlyWithoutUnknownFieldsAndValues(t *testing.T) {
	addVarint := func(number protowire.Number) func(*apiv1.Job) {
		return func(job *apiv1.Job) {
			field := protowire.AppendVarint(protowire.AppendTag(nil, number, protowire.VarintType), 1)
			job.Spec.ProtoReflect().SetUnknown(field)
		}
	}
	nameField := (&apiv1.JobSpec{}).ProtoReflect().Descriptor().Fields().ByName("name").Number()
	for name, change := range map[string]func(*apiv1.Job){
		"unchanged":          func(*apiv1.Job) {},
		"unknown field":      addVarint(9999),
		"wrong wire type":    addVarint(nameField),
		"unknown enum value": func(job *apiv1.Job) { job.Spec.Kind = 99 },
	} {
		job := &apiv1.Job{Id: 1, Spec: &apiv1.JobSpec{Name: "a", Kind: apiv1.JobKind_JOB_KIND_RUN, Args: []string{"true"}}}
		change(job)
		var encoded bytes.Buffer
		writer := NewWriter(&encoded)
		if err := errors.Join(writer.Write(&logv1.Record{Item: &logv1.Record_Job{Job: job}}), writer.Close()); err != nil {
			t.Fatal(err)
		}
		reader := NewReader(&encoded)
		if _, err := reader.Read(); err != nil || reader.IsKnown() != (name == "unchanged") {
			t.Errorf("%s: IsKnown is %v, %v", name, reader.IsKnown(), err)
		}
	}
}
