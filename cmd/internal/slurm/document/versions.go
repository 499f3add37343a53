package document

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// Versions are those of the REST API and of --json. Documents are written in Parser, and converted by differences.
var Versions = []string{"v0.0.41", Parser, "v0.0.43", "v0.0.44"}

var only41, since43, since44 = Versions[:1], Versions[2:], Versions[3:]

// members is a JSON object whose values are not decoded.
type members map[string]json.RawMessage

// difference is how some members of an object differ from v0.0.42.
type difference struct {
	versions []string
	// object is "slurm" or "slurmdb", then the keys that lead to the object, with dots. A list stands for each of its elements.
	object string
	// names are the members, separated by blanks.
	names string
	// value returns their value, given the object; nil leaves them out.
	value func(members) json.RawMessage
}

// differences are applied in order. A new member that cannot be derived from v0.0.42 has no row, unless a known client needs it.
var differences = []difference{
	{only41, "slurm", "result", submissionResult},
	{only41, "slurm.jobs", "minimum_switches", copyOf("required_switches")},
	{only41, "slurm.jobs", "required_switches priority_by_partition", absent},
	{only41, "slurm.shares.shares", "effective_usage", plainNumber("effective_usage")},
	{only41, "slurm.shares.shares.fairshare", "factor", plainNumber("factor")},
	{only41, "slurm.shares.shares.fairshare", "level", plainNumber("level")},
	{only41, "slurmdb.jobs", "qosreq restart_cnt", absent},
	{only41, "slurmdb.qos.limits.max.jobs", "count", absent},
	{only41, "slurmdb.qos.limits.max.tres.minutes", "total", absent},
	{since43, "slurm.jobs", "stdin_expanded", copyOf("standard_input")},
	{since43, "slurm.jobs", "stdout_expanded", copyOf("standard_output")},
	{since43, "slurm.jobs", "stderr_expanded", copyOf("standard_error")},
	{since43, "slurmdb.jobs.steps.step", "stdin stdout stderr stdin_expanded stdout_expanded stderr_expanded", constant(`""`)},
	{since43, "slurmdb.jobs.steps.time", "limit", constant(unsetNumber)},
	{since44, "slurm.jobs", "step_id", stepOfWholeJob},
}

const unsetNumber = `{"set":false,"infinite":false,"number":0}`

func absent(members) json.RawMessage { return nil }

func constant(text string) func(members) json.RawMessage {
	return func(members) json.RawMessage { return json.RawMessage(text) }
}

func copyOf(name string) func(members) json.RawMessage {
	return func(object members) json.RawMessage { return object[name] }
}

// plainNumber takes the number out of {set, infinite, number}. JSON has no plain number for infinity, so that is left out.
func plainNumber(name string) func(members) json.RawMessage {
	return func(object members) json.RawMessage {
		var number members
		if json.Unmarshal(object[name], &number) != nil || string(number["set"]) != "true" {
			return nil
		}
		return number["number"]
	}
}

func submissionResult(response members) json.RawMessage {
	if response["job_id"] == nil {
		return nil
	}
	return fmt.Appendf(nil, `{"job_id":%s,"step_id":%s,"job_submit_user_msg":%s}`, response["job_id"], response["step_id"], response["job_submit_user_msg"])
}

func stepOfWholeJob(job members) json.RawMessage {
	return fmt.Appendf(nil, `{"sluid":"","job_id":{"set":true,"infinite":false,"number":%s},"step_het_component":%s,"step_id":"entire"}`,
		job["job_id"], unsetNumber)
}

// Convert rewrites the value at path from v0.0.42 to a version. It decodes only the values that have differences.
func Convert(text json.RawMessage, version, path string) (json.RawMessage, error) {
	switch {
	case !hasDifferences(version, path):
	case bytes.HasPrefix(text, []byte("[")):
		return convertList(text, version, path)
	case bytes.HasPrefix(text, []byte("{")):
		return convertObject(text, version, path)
	}
	return text, nil
}

func hasDifferences(version, path string) bool {
	return slices.ContainsFunc(differences, func(d difference) bool {
		rest, hasPrefix := strings.CutPrefix(d.object, path)
		return hasPrefix && (rest == "" || rest[0] == '.') && slices.Contains(d.versions, version)
	})
}

func convertList(text json.RawMessage, version, path string) (_ json.RawMessage, err error) {
	var elements []json.RawMessage
	if err := json.Unmarshal(text, &elements); err != nil {
		return nil, err
	}
	for i, element := range elements {
		if elements[i], err = Convert(element, version, path); err != nil {
			return nil, err
		}
	}
	return json.Marshal(elements)
}

func convertObject(text json.RawMessage, version, path string) (_ json.RawMessage, err error) {
	var object members
	if err := json.Unmarshal(text, &object); err != nil {
		return nil, err
	}
	for name, value := range object {
		if object[name], err = Convert(value, version, path+"."+name); err != nil {
			return nil, err
		}
	}
	for _, d := range differences {
		if d.object != path || !slices.Contains(d.versions, version) {
			continue
		}
		for name := range strings.FieldsSeq(d.names) {
			if object[name] = d.value(object); object[name] == nil {
				delete(object, name)
			}
		}
	}
	return json.Marshal(object)
}
