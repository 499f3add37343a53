package replica

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// skippedCommand is a command that has stopped the state machine. Clients, agents and the leader repeat what got no answer, so it
// would stop the cluster again as soon as that is back.
type skippedCommand struct {
	file    string
	command *logv1.Command
}

// readSkipped reads the commands that SkipEntry has left in a data directory.
func readSkipped(dir string) ([]skippedCommand, error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var all []skippedCommand
	for _, file := range files {
		if !strings.HasPrefix(file.Name(), skippedPrefix) {
			continue
		}
		skipped := skippedCommand{file: file.Name(), command: &logv1.Command{}}
		data, err := os.ReadFile(filepath.Join(dir, skipped.file))
		if err == nil {
			err = proto.Unmarshal(data, skipped.command)
		}
		if err != nil {
			return nil, fmt.Errorf("read %s: %w; copy it from another controller, or delete it", filepath.Join(dir, skipped.file), err)
		}
		all = append(all, skipped)
	}
	return all, nil
}

// checkNotSkipped refuses a command that is like a skipped one.
func (m *Member[V]) checkNotSkipped(cmd *logv1.Command) *apiv1.ErrorDetail {
	for _, skipped := range m.skipped {
		if isRepetition(cmd, skipped.command) {
			return &apiv1.ErrorDetail{Reason: "COMMAND_SKIPPED", Subject: "command", Sentence: fmt.Sprintf("a request like this one has stopped the "+
				"controllers, which is a bug in Muster; it is refused until an operator deletes %s from their data directories", skipped.file)}
		}
	}
	return nil
}

// isRepetition reports whether cmd is the skipped operation again: the same request, or about one of the same jobs. A Tick never is,
// because leases depend on it.
func isRepetition(cmd, skipped *logv1.Command) bool {
	name, operation := operationOf(cmd)
	skippedName, skippedOperation := operationOf(skipped)
	if name != skippedName || operation == nil || cmd.GetTick() != nil {
		return false
	}
	if cmd.RequestId != "" && cmd.RequestId == skipped.RequestId || proto.Equal(operation.Interface(), skippedOperation.Interface()) {
		return true
	}
	jobs := jobsNamedIn(skippedOperation)
	return slices.ContainsFunc(jobsNamedIn(operation), func(id uint64) bool { return slices.Contains(jobs, id) })
}

// operationOf returns the name and the message of a command's operation; the message is nil if it has none.
func operationOf(cmd *logv1.Command) (protoreflect.Name, protoreflect.Message) {
	message := cmd.ProtoReflect()
	field := message.WhichOneof(message.Descriptor().Oneofs().ByName("op"))
	if field == nil {
		return "an unknown command", nil
	}
	return field.Name(), message.Get(field).Message()
}

// jobsNamedIn returns the values of all fields job_id and job_ids, at any depth.
func jobsNamedIn(message protoreflect.Message) (ids []uint64) {
	message.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		values := []protoreflect.Value{value}
		if field.IsList() {
			values = nil
			for i := range value.List().Len() {
				values = append(values, value.List().Get(i))
			}
		}
		for _, value := range values {
			if field.Message() != nil { // Commands have no maps.
				ids = append(ids, jobsNamedIn(value.Message())...)
			} else if field.Name() == "job_id" || field.Name() == "job_ids" {
				ids = append(ids, value.Uint())
			}
		}
		return true
	})
	return ids
}

// describeCommand tells the operator what was lost, and whom or which job to look at.
func describeCommand(cmd *logv1.Command) string {
	name, operation := operationOf(cmd)
	if operation == nil {
		return string(name)
	}
	description := fmt.Sprintf("%s from %s", name, cmd.Principal.GetName())
	if jobs := slices.Compact(slices.Sorted(slices.Values(jobsNamedIn(operation)))); len(jobs) > 0 {
		description += fmt.Sprint(" about the jobs ", jobs)
	}
	return description
}
