package environ

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
)

const (
	// outputsVariable names the file with what the jobs published that this one depends on; outputVariable begins the names of single values.
	outputsVariable, outputVariable = "MUSTER_OUTPUTS", "MUSTER_OUTPUT_"
	// maxOutputValue and maxOutputValues bound one such value, and all together, in bytes: the environment of a program has little room.
	maxOutputValue, maxOutputValues = 4 << 10, 64 << 10
)

// Published is what one job published, for a job that depends on it.
type Published struct {
	// Job is its number, or "17_4" for an element of an array.
	Job string
	// JSON is an object.
	JSON []byte
}

// OutputsFile returns the contents of the file that MUSTER_OUTPUTS names: what each job published, byte for byte, by the job.
func OutputsFile(all []Published) []byte {
	var b bytes.Buffer
	separator := "{"
	for _, p := range all {
		b.WriteString(separator + strconv.Quote(p.Job) + ":")
		b.Write(p.JSON)
		separator = ",\n"
	}
	if b.Len() == 0 {
		return []byte("{}\n")
	}
	b.WriteString("}\n")
	return b.Bytes()
}

// OutputValues returns the variables for single values: strings, numbers, true and false of at most 4 KiB. A name that several jobs published is
// there only if all published the same value: which one was meant nobody can say. The file has everything.
func OutputValues(all []Published) []string {
	values, differ := map[string]string{}, map[string]bool{}
	for _, p := range all {
		var members map[string]json.RawMessage
		if json.Unmarshal(p.JSON, &members) != nil {
			continue // Never stored.
		}
		for key, raw := range members { // In any order: a variable has its value only if there is just one.
			name := outputVariable + variableName(key)
			value, simple := simpleValue(raw)
			before, known := values[name]
			differ[name] = differ[name] || !simple || known && before != value
			values[name] = value
		}
	}
	var variables []string
	size := 0
	for _, name := range slices.Sorted(maps.Keys(values)) {
		v := name + "=" + values[name]
		if !differ[name] && size+len(v)+1 <= maxOutputValues {
			size += len(v) + 1
			variables = append(variables, v)
		}
	}
	return variables
}

// variableName writes a key in capital letters, with an underscore for whatever a shell does not take in a name.
func variableName(key string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z':
			return r - 'a' + 'A'
		case r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
			return r
		}
		return '_'
	}, key)
}

// simpleValue returns a value as a variable has it; false if it has parts, is too long, or can't be in an environment.
func simpleValue(raw json.RawMessage) (string, bool) {
	value := string(raw)
	switch raw[0] {
	case '{', '[':
		return "", false
	case '"':
		if json.Unmarshal(raw, &value) != nil {
			return "", false
		}
	}
	return value, len(value) <= maxOutputValue && !strings.Contains(value, "\x00")
}

// outputs sets what is known of the jobs before.
func (r Request) outputs(v *vars) {
	v.setIf(outputsVariable, r.OutputsFile)
	for _, s := range r.OutputValues {
		name, value, _ := strings.Cut(s, "=")
		v.set(name, value)
	}
}

// unsetOutputs removes those of another job, from within which this one was submitted.
func unsetOutputs(v *vars) {
	for name := range v.at {
		if strings.HasPrefix(name, outputVariable) {
			v.unset(name)
		}
	}
	v.unset(outputsVariable)
}
